package lease

// These limits are part of the stored format: processes of all releases must agree on them.
const (
	// TokenBits is the number of low bits that tell the tokens of one grant apart, where a backend
	// derives its tokens from a revision.
	TokenBits = 12

	// MaxTokens is the greatest number of tokens in a grant: one for the goroutine that gets the lock
	// from the server, and one for each pass. MySQL, etcd and ZooKeeper have no room for more.
	MaxTokens = 1 << TokenBits

	// MaxAhead, a day, is how far MinToken may be ahead of the server's clock or counter, whichever is
	// greater, where tokens are microseconds. Otherwise one client with a wrong clock could spoil a
	// name for everybody. Scripts and statements get it from here.
	MaxAhead = 24 * 60 * 60 * 1_000_000
)
