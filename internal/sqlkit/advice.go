package sqlkit

// UseLeases is the advice for a set-up in which session locks do not work.
const UseLeases = "use NewLease (for the command, a URL without +advisory or +row)"
