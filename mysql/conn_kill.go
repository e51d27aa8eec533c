package mysql

import (
	"context"
	"database/sql"
	"fmt"
	"time"

	"github.com/fencelock/fencelock/internal/backoff"
)

// markerOf returns the name of a GET_LOCK that a session holds from its beginning to its end. It identifies the session.
// The server's number of the connection does not, because it may belong to another connection after a restart.
func markerOf(id string) string { return markerPrefix + id }

const markerPrefix = "fencelock-session-"

// kill ends a session if it also has the GET_LOCK with this name. It returns when the server has certainly ended the session,
// and reports whether there was one.
func (d *sessions) kill(ctx context.Context, marker, lockName string) (found bool, err error) {
	// KILL evaluates this again, because the session may hold another name by the time it arrives.
	// No connection has the id 0.
	session := fmt.Sprintf("CASE WHEN IS_USED_LOCK('%s') = IS_USED_LOCK('%s') THEN IS_USED_LOCK('%s') END", marker, lockName, marker)
	pauses := backoff.Backoff{Min: time.Millisecond, Max: 100 * time.Millisecond}
	var denied error
	for {
		var thread sql.NullInt64
		if err = d.pool.row(ctx, "SELECT "+session+" LIMIT 1", &thread); err != nil || !thread.Valid {
			return found, err
		}
		found = true
		if denied != nil {
			return found, denied
		}
		_, err = d.pool.exec(ctx, "KILL CONNECTION COALESCE("+session+", 0)")
		switch {
		case number(err) == errKillDenied:
			// MariaDB can say this of a session of the same user that is just ending. So it is a
			// failure only if we find the session again.
			denied = err
		case err != nil && number(err) != errNoThread:
			return found, err
		}
		if err = pauses.Sleep(ctx); err != nil {
			return found, err
		}
	}
}
