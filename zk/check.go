package zk

import (
	"context"
	"errors"
	"fmt"
	"time"

	gozk "github.com/go-zookeeper/zk"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/checkup"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/zksession"
)

// Check tries the locks out. See [fencelock.Checker]. Beside trial, latency and wake-up, the findings
// are:
//
//   - session: the server that answers grants another session timeout than the TTL. That is a failure
//     if you have chosen the TTL, because Acquire then fails, and otherwise a warning.
//   - members, if the Locker has several addresses: they do not belong to one ensemble, or one does
//     not answer within 10 seconds. Check opens a short session on each, and one ephemeral node.
//
// The trial runs in the Locker's session, because a server accepts only 60 connections from one
// address by default. Check cannot see zoo.cfg, and so not forceSync.
func (l *Locker) Check(ctx context.Context) ([]fencelock.Finding, error) {
	d := l.driver
	isDenied := func(err error) bool { return errors.Is(err, gozk.ErrNoAuth) }
	grant := "give the Locker credentials that may read, create and delete nodes in " + parentOf(d.queue(d.prefix+"fencelock-check"))
	return l.engine.Check(ctx, lease.Checkup{
		Survey: checkup.Survey{Refused: isDenied, Questions: []checkup.Question{
			{ID: "session", Ask: d.checkSession},
			{ID: "members", Ask: d.checkMembers, LookUp: grant},
		}}.Run,
		Interrupted: func(err error) bool {
			return errors.Is(err, zksession.ErrInterrupted) || errors.Is(err, zksession.ErrEnded)
		},
		Denied:    isDenied,
		DeniedFix: grant,
		WakeFix:   "let ZooKeeper's watch events through any proxy between the client and the servers",
	})
}

func (d *driver) checkSession(ctx context.Context) (checkup.Answer, error) {
	var granted time.Duration
	err := d.inspect(ctx, func(s *zksession.Session) error {
		err := catchUp(ctx, s, "/") // waits for the session, and needs no permission
		granted = s.Timeout()
		return err
	})
	ttl := d.config.Timeout
	switch {
	case errors.Is(err, gozk.ErrAuthFailed):
		return checkup.Failure(err.Error(), `authenticate with a scheme that the server knows, such as "digest"`).SkipTrial().EndSurvey(), nil
	case err != nil:
		return checkup.Answer{}, err
	case granted == ttl:
		return checkup.OK(fmt.Sprintf("the server that has answered grants the TTL of %v", ttl)), nil
	}
	setting, effect, others := "maxSessionTimeout", "a shorter outage costs holders their locks", "longer"
	if granted > ttl {
		setting, effect, others = "minSessionTimeout", "the lock of a dead holder stays taken for longer", "shorter"
	}
	found := fmt.Sprintf("the server grants a session timeout of %v instead of the TTL of %v, so ", granted, ttl)
	fix := fmt.Sprintf("set the TTL to %v; or put %s=%d into zoo.cfg on all servers, and restart them one at a time; "+
		"other clients that ask for %s sessions then get them, too", granted, setting, ttl.Milliseconds(), others)
	if d.config.Adapted == nil {
		return checkup.Failure(found+"no lock can be acquired", fix).SkipTrial(), nil
	}
	return checkup.Warning(found+effect, fix), nil
}
