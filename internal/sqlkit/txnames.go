package sqlkit

import (
	"fmt"
	"slices"
	"strings"

	"github.com/fencelock/fencelock/internal/option"
)

// maxTxNames is PostgreSQL's default for max_locks_per_transaction. Advisory locks fill a table
// that all sessions share, and once that is full, the statements of other programs fail, too.
const maxTxNames = 64

// TxNames are the names of a call of WithTxLocks, without duplicates. They are in byte order, in
// which fencelock.WithLocks locks, too.
type TxNames []string

// NewTxNames checks names and copies them, because a statement or an error may outlive the call.
// function is the caller's name for errors.
func NewTxNames(function string, names []string) (TxNames, error) {
	sorted := make(TxNames, len(names))
	for i, name := range names {
		if err := option.CheckName(name); err != nil {
			return nil, err
		}
		sorted[i] = strings.Clone(name)
	}
	slices.Sort(sorted)
	if len(sorted) == 0 || len(sorted) > maxTxNames {
		return nil, fmt.Errorf("fencelock: %s: there are %d names; give 1 to %d", function, len(sorted), maxTxNames)
	}
	// A transfer from an account to itself would read both balances, write both, and create money.
	for i, name := range sorted[1:] {
		if name == sorted[i] {
			return nil, fmt.Errorf("fencelock: %s: the name %.80q is given twice; give it once, and "+
				"make sure that the job does not read one row twice before it writes", function, name)
		}
	}
	return sorted, nil
}

// String lists the names for an error.
func (names TxNames) String() string { return strings.Join(names, ", ") }
