package testpairs

import "regexp"

// An Exception allows some stories that no serial order gives. Each names the comment, in the code
// or in its documentation, that allows them.
type Exception struct {
	comment  string
	pattern  *regexp.Regexp
	onlyView bool

	// onlyError, if it is set, matches the error of a step. See isRightWithout for the rest.
	onlyError *regexp.Regexp
}

// Allow allows the stories that match pattern. That exempts the whole trial, so it must be narrow.
func Allow(comment, pattern string) Exception {
	return Exception{comment: comment, pattern: regexp.MustCompile(pattern)}
}

// AllowView allows what A or C sees in the stories that match pattern. All else must still be as in
// a serial order.
func AllowView(comment, pattern string) Exception {
	return Exception{comment: comment, pattern: regexp.MustCompile(pattern), onlyView: true}
}

var (
	view      = regexp.MustCompile(`[AC] (sees|lists): [^,|]*(, C breaks that(: nothing)?)? ?`)
	breakOfA2 = regexp.MustCompile(`C sees: [^,|]*A2[^,|]*, C breaks that`)
)

// withoutView removes from a story what A and C have seen. It keeps whether C has broken the token
// of A2, because that Break must end the lock, and a Break with any other token must not.
func withoutView(story string) string {
	return view.ReplaceAllString(breakOfA2.ReplaceAllString(story, "C breaks A2"), "")
}

const lostAtOnce = `(takes|shares)[^,|]*the lock was lost before the call could return it`

// Break can end a grant before Acquire has returned it. That call then tries again, or fails.
var allowedEverywhere = []Exception{
	AllowView("lease.maxExpiredGrants", `\| A2 (takes|shares|wakes)[^|]*\| C sees: (1 sharing )?an unknown token, C breaks that`),
	Allow("lease.errorOfLostAttempt", `\| A breaks \|[^|]*`+lostAtOnce+`|\| A2 `+lostAtOnce+`[^|]*\|[^|]*C breaks`),
}

// These exceptions are for Backend.Allowed.
var (
	// NoTokenYet is for a backend on which a holder stores its token after it has got the lock.
	NoTokenYet = AllowView("Status.Token", `(sees|lists): (1 sharing )?no token`)

	// TokenOfPreviousGrant is for the session locks of SQL.
	TokenOfPreviousGrant = AllowView("Status.Token",
		`\| A2 (takes|shares|wakes)[^|]*\| C sees: (1 sharing )?B(,| \|)|\| A (sees|lists): B \|[^|]*(2|C) (takes|wakes)[^,|]*\|`)

	// BreakGivesUp lets Break fail while the next holder of a session lock is held back before it
	// stores its token. Break can use up its tries before the trial lets that holder go on.
	BreakGivesUp = Exception{
		comment: "Locker.Break",
		pattern: regexp.MustCompile(`\| A breaks: [^|]*\|[^|]*(takes|wakes)[^,|]*\||` +
			`\| A2 (takes|shares|wakes) \| C sees: (1 sharing )?B, C breaks that: `),
		onlyError: regexp.MustCompile(`: fencelock: break "x": [^|]*cannot find the session` +
			`[^|]*look for it in (SHOW PROCESSLIST|pg_locks)`),
	}

	// CountOfReaders is for a backend that counts the readers and reads their token in two requests.
	CountOfReaders = AllowView("Status.Shared", `^B shares \| A (sees|lists): \d sharing \w+ \| C shares with MinToken \|`)

	// TokenOfGoneReaders is for a backend on which a new reader can get the token of earlier ones.
	TokenOfGoneReaders = Allow("Shared", `^B shares \| A2 shares with MinToken \| `+
		`B releases, (C shares|C takes: held, C releases: nothing, B2 shares) \| `+
		`D sees: 2 sharing A2, D takes: held, A2 releases, (C|B2) releases \| tokens: B=\w+ B=\w+ A2$`)
)
