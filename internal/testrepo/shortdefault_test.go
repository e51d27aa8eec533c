package testrepo

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/testshort"
)

func TestMain(m *testing.M) {
	testshort.ByDefault()
	m.Run()
}

// This covers the nested modules, too, and long tests that come from a helper such as locktest.
func TestEachPackageWithLongTestsIsShortByDefault(t *testing.T) {
	enterRoot(t)
	code, tests := parseRepository(t)
	require.Contains(t, tests, "pg")
	for dir, test := range tests {
		test.imports = append(test.imports, dir)
		if test.usesShort(code) {
			assert.True(t, test.setsDefault("TestMain", code),
				"%s needs a TestMain that calls testshort.ByDefault or testserver.Main", dir)
		}
	}
}

// source describes either the test files of a folder or its other Go files.
type source struct {
	imports []string            // folders of this repository
	short   bool                // it refers to testing.Short
	calls   map[string][]string // what each function or method calls, as it is written there
}

// usesShort reports whether s, or anything that it depends on, refers to testing.Short.
func (s source) usesShort(code map[string]source) bool {
	return s.short || slices.ContainsFunc(s.imports, func(dir string) bool {
		return code[dir].usesShort(code)
	})
}

// sharedMains lists the functions that serve as the body of TestMain, by how they are called.
var sharedMains = map[string]string{
	"testserver.Main":  "internal/testserver",
	"Main":             "internal/testserver", // in its own tests
	"driver.Main":      "internal/testpg",
	"storytest.Main":   "examples/internal/storytest",
	"storytest.MainOf": "examples/internal/storytest", // ends in Main
}

// setsDefault reports whether a function calls testshort.ByDefault, itself or through sharedMains.
func (s source) setsDefault(function string, code map[string]source) bool {
	return slices.ContainsFunc(s.calls[function], func(callee string) bool {
		dir, shared := sharedMains[callee]
		return callee == "testshort.ByDefault" || shared && code[dir].setsDefault("Main", code)
	})
}

func (s *source) add(file *ast.File) {
	if s.calls == nil {
		s.calls = map[string][]string{}
	}
	for _, spec := range file.Imports {
		if rest, ours := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), module); ours {
			s.imports = append(s.imports, path.Join(".", rest))
		}
	}
	for _, declaration := range file.Decls {
		function, isFunction := declaration.(*ast.FuncDecl)
		for node := range ast.Preorder(declaration) {
			switch node := node.(type) {
			case *ast.SelectorExpr:
				s.short = s.short || types.ExprString(node) == "testing.Short"
			case *ast.CallExpr:
				if isFunction {
					name := function.Name.Name
					s.calls[name] = append(s.calls[name], types.ExprString(node.Fun))
				}
			}
		}
	}
}

// parseRepository returns the sources of all modules by folder. Unlike go list, it does not have to
// download their dependencies.
func parseRepository(t *testing.T) (code, tests map[string]source) {
	code, tests = map[string]source{}, map[string]source{}
	require.NoError(t, filepath.WalkDir(".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil || name == ".":
			return err
		case d.IsDir() && (d.Name() == "testdata" || strings.HasPrefix(d.Name(), ".")):
			return filepath.SkipDir
		case filepath.Ext(name) != ".go":
			return nil
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		sources, dir := code, filepath.ToSlash(filepath.Dir(name))
		if strings.HasSuffix(name, "_test.go") {
			sources = tests
		}
		s := sources[dir]
		s.add(file)
		sources[dir] = s
		return nil
	}))
	return code, tests
}
