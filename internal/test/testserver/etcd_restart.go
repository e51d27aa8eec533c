package testserver

import "slices"

// RestartWith restarts the member on its data, with further flags.
func (e *Etcd) RestartWith(args ...string) {
	e.tb.Helper()
	e.Kill()
	e.command.Args = slices.Concat(e.command.Args, args)
	e.Restart()
}
