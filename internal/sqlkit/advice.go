package sqlkit

import "fmt"

// UseLeases is the advice for a set-up in which session locks do not work.
const UseLeases = "use NewLease (for the command, a URL without +advisory or +row)"

// ExplainBrokenTx adds the possible causes to an error which shows that the connection of WithFence
// or WithTxLock was of no use after the user's function. Clients report all of them alike.
func ExplainBrokenTx(err error) error {
	return fmt.Errorf("%w; unless the server or the network has failed, the function has left rows open, "+
		"or has sent nothing through tx for longer than IdleTimeout: look for a paused process, slow work, "+
		"a nested call or a query through the pool, and raise IdleTimeout only for slow work", err)
}
