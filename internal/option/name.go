package option

import (
	"errors"
	"fmt"
)

// MaxName is the greatest length of a name, in bytes.
const MaxName = 8 << 10

// CheckName refuses empty names and names of more than 8 KiB. All backends accept all other names,
// whatever bytes they contain, and treat different names as different locks.
func CheckName(name string) error {
	switch {
	case name == "":
		return Invalid(errors.New("fencelock: the name of the lock is empty"))
	case len(name) > MaxName:
		return Invalid(fmt.Errorf("fencelock: the name %.20q… has %d bytes, at most %d are allowed", name, len(name), MaxName))
	}
	return nil
}
