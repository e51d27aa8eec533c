package fencelock

import "context"

// Checker is a [Locker] that can say whether its set-up is safe. Those of all backends can.
type Checker interface {
	Locker

	// Check takes trial locks, and inspects those settings of the server and the client that the
	// Locker may see. It changes no setting, and leaves the Locker's own locks alone. Run it once
	// for each deployment, in a test or through the command "fencelock check":
	//
	//	findings, err := locker.Check(ctx)
	//	for _, f := range findings {
	//		log.Print(f)
	//	}
	//	if err != nil {
	//		log.Print("the check is incomplete: ", err)
	//	}
	//
	// If a service calls it at start-up, give it a deadline, and refuse to start only after a
	// [LevelFailure]. Each backend's Check adds its own findings to these:
	//
	//   - trial says whether a lock could be acquired, renewed, handed over and raced for. It is
	//     always there, unless Check returns an error. It is never ok if the trial was skipped, as
	//     on a read-only server, or because another finding says why it would fail.
	//   - latency appears if a renewal takes more than a tenth of the TTL.
	//   - wake-up appears if the server should wake waiters, but does not.
	//
	// A wrong set-up is a [Finding], not an error. An error means that the check is incomplete,
	// because ctx has ended, the server cannot be reached, or the Locker is closed. Any findings
	// returned with it are valid, but do not show that the set-up is safe.
	//
	// After a broken connection or a timeout, Check repeats the trial once. It returns an error if
	// that happens again, or has made the trial lose a lock. It never repeats a trial that has seen
	// two holders, a token that did not rise, or a lost lock.
	//
	// The names of the trial locks begin with "fencelock-check/". So does whatever else Check
	// writes, except on S3, where that goes into the folder "checks/". The trial normally locks two
	// names, and up to 32 if checks overlap. Any number of processes may check at once. The trial
	// reports no events to [Observe].
	Check(ctx context.Context) ([]Finding, error)
}

// Finding is one result of [Checker.Check]. It contains no password.
type Finding struct {
	// ID says what was checked, such as "trial" or "persistence". It stays the same in later
	// releases. Several findings have the same ID if they are about different servers.
	ID string `json:"id"`
	// Level says how serious the finding is.
	Level Level `json:"level"`
	// Message says what was found, and what can happen because of it. The text may change.
	Message string `json:"message"`
	// Fix says what to change or to look up, and what a change costs other clients. It has the
	// commands only for a simple change, such as a GRANT, or for the repair of fencelock's own
	// tables. For a change to the server's persistence or replication, it warns of the wrong way,
	// and links to the section of the manual that has the steps. It is empty for [LevelOK].
	Fix string `json:"fix"`
}

// String returns the finding as one line for a log.
func (f Finding) String() string {
	s := string(f.Level) + " " + f.ID + ": " + f.Message
	if f.Fix != "" {
		s += "; fix: " + f.Fix
	}
	return s
}

// Level says how serious a [Finding] is.
type Level string

// The levels of a [Finding].
const (
	// LevelOK means that Check has verified it.
	LevelOK Level = "ok"
	// LevelUnknown means that Check could not verify it, for example because the server does not
	// tell. The fix says what to look up.
	LevelUnknown Level = "unknown"
	// LevelWarning means that a crash, a failover or a full server can lose a lock or a fence, or
	// that waiting is slow.
	LevelWarning Level = "warning"
	// LevelFailure means that Check has proven that locks do not work, that its own names are
	// forbidden, or that there can be two holders although nothing has crashed.
	LevelFailure Level = "failure"
)
