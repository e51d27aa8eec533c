package sqlkit

import (
	"fmt"

	"github.com/fencelock/fencelock/internal/checkup"
)

// UseLeases is the advice for a set-up in which session locks do not work.
const UseLeases = "use NewLease (for the command, a URL without +advisory or +row)"

// ExplainBrokenTx is for an error which shows that the connection of WithFence or WithTxLock was of
// no use after the user's function. Clients report all causes of that alike.
func ExplainBrokenTx(err error) error {
	return fmt.Errorf("%w; the transaction's connection has become unusable%s",
		err, checkup.See("docs/README.md#a-transaction-loses-its-connection"))
}

// ExplainFenceWait is for an admission that has timed out, most likely in its wait for the record.
func ExplainFenceWait(err error) error {
	return fmt.Errorf("%w; probably another transaction has admitted a token and has not ended%s",
		err, checkup.See("docs/README.md#a-fence-times-out"))
}
