//go:build unix

package main

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// Names and holders come from whoever can reach the server. The functions in this file keep them
// from controlling a terminal or forging a line.

// asText returns a name as it is if it is plain text, and otherwise as a quoted Go string.
func asText(s string) string {
	if strings.HasPrefix(s, `"`) || s != strings.TrimSpace(s) || oneLine(s) != s {
		return strconv.Quote(s)
	}
	return s
}

// oneLine replaces everything in a message that is not printable by its escape.
func oneLine(s string) string {
	var line strings.Builder
	for s != "" {
		r, size := utf8.DecodeRuneInString(s)
		if strconv.IsPrint(r) && (r != utf8.RuneError || size > 1) {
			line.WriteRune(r)
		} else {
			line.WriteString(unquoted(s[:size]))
		}
		s = s[size:]
	}
	return line.String()
}

// nameFields returns the fields that identify a lock. A JSON string cannot hold invalid UTF-8, so
// such a name also comes in base64.
func nameFields(name string) fields {
	f := fields{"name": name}
	if !utf8.ValidString(name) {
		f["name_base64"] = base64.StdEncoding.EncodeToString([]byte(name))
	}
	return f
}

// String returns the JSON object. Package json leaves DEL and the C1 controls as they are, but
// terminals obey them.
func (f fields) String() string {
	text, err := json.Marshal(map[string]any(f))
	if err != nil {
		panic(err) // fields are strings, numbers and booleans
	}
	var line strings.Builder
	for _, r := range string(text) {
		if strconv.IsPrint(r) {
			line.WriteRune(r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			fmt.Fprintf(&line, `\u%04x`, unit)
		}
	}
	return line.String()
}
