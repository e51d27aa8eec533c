package redis

// A reply of a lock's script begins with one of these words. The comment at the top of each script
// says which of them it gives, and what follows.
const (
	// Of acquire.lua and share.lua.
	replyGranted   = "granted"
	replyHeld      = "held"
	replyQueued    = "queued"
	replyUnheard   = "unheard"
	replyCancelled = "cancelled"
	replyAhead     = "ahead"
	replyFull      = "full" // also of next.lua

	// Of the scripts that renew or end a lease or a share.
	replyRenewed  = "renewed"
	replyReleased = "released"
	replyLast     = "last"
	replyKept     = "kept"
	replyLost     = "lost"
	replyTaken    = "taken"
	replyGone     = "gone"
)

// The errors of admit.lua and fence.lua begin like this, and end with a token.
const (
	errorStale   = "STALE "
	errorWritten = "WRITTEN "
	errorPruned  = "FENCEPRUNED "
)

// errorChanged begins the error of update.lua for a key that differs from what was read.
const errorChanged = "CHANGED "

// The modes of the scripts. Those of acquire.lua are of the type waitMode.
const (
	modeBreak  = "break"  // release.lua takes the lock away from its holder
	modeWrite  = "write"  // fence.lua lets a token write many times
	modeStrict = "strict" // fence.lua lets a token write once
)
