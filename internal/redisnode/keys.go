package redisnode

import (
	"fmt"
	"strconv"
	"strings"
	"sync"
)

const slots = 16384

// Slot returns the hash slot of key in a cluster (the cluster specification's
// "Hash tags").
func Slot(key string) uint16 {
	if tag, ok := hashTag(key); ok {
		key = tag
	}
	return crc16(key) % slots
}

// OwnKey returns a key for data that we keep about another key. It is in the hash slot of that key. It begins with prefix,
// so that one rule of an ACL covers all keys of a Locker, and it ends with suffix. Different keys have different own keys.
func OwnKey(prefix, key, suffix string) string {
	tag, tagged := hashTag(key)
	if !tagged && !strings.Contains(key, "}") {
		return prefix + "{" + key + "}" + suffix
	}
	if !tagged { // a hash tag cannot contain a closing brace, so use a number in the same slot
		tag = strconv.Itoa(numberInSlot()[Slot(key)])
	}
	return prefix + "{" + tag + "}" + key + suffix
}

// numberInSlot returns the lowest number in each hash slot. To search for one of them would take a millisecond each time.
var numberInSlot = sync.OnceValue(func() []int {
	const enough = 110_000 // each slot has a number below this one
	numbers := make([]int, slots)
	for n := enough; n >= 0; n-- {
		numbers[crc16(strconv.Itoa(n))%slots] = n
	}
	return numbers
})

// CheckPrefix refuses a prefix with which OwnKey could return a key in another slot.
func CheckPrefix(prefix string) error {
	if _, tagged := hashTag(prefix); strings.Contains(prefix, "{") && !tagged {
		return fmt.Errorf("the prefix %q has an opening brace but no hash tag; write a complete one such as {app}, or none", prefix)
	}
	return nil
}

// hashTag returns what stands between the first opening brace and the first
// closing one after it, unless that is empty.
func hashTag(key string) (string, bool) {
	_, rest, ok := strings.Cut(key, "{")
	if !ok {
		return "", false
	}
	tag, _, ok := strings.Cut(rest, "}")
	return tag, ok && tag != ""
}

// crc16 is CRC-16/XMODEM.
func crc16(s string) (crc uint16) {
	for i := range len(s) {
		crc ^= uint16(s[i]) << 8
		for range 8 {
			if crc&0x8000 != 0 {
				crc = crc<<1 ^ 0x1021
			} else {
				crc <<= 1
			}
		}
	}
	return crc
}
