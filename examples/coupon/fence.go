//go:build unix && !openfence

package main

// admits is the fence: its comparison in SQL, $2 being the token of the one who
// asks.
const admits = "fence <= $2"

// stillAdmitted is the comparison of the write. It also fails if a failover has lost the admission.
const stillAdmitted = "fence = $2"
