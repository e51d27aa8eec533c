package etcd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/checkup"
	"github.com/fencelock/fencelock/internal/lease"
)

const (
	clusterTTL   = 30 * time.Second // the shortest with which one hung member has cost no locks
	quotaWarning = 0.8              // of the quota
)

// Check tries the locks out, and asks each endpoint of the client about its member. See
// [fencelock.Checker]. Beside trial, latency and wake-up, the findings are:
//
//   - version: a member has a version that can end a lease although it was renewed.
//   - alarms: the cluster has raised an alarm, such as NOSPACE.
//   - quota: a member has used four fifths of its quota. Before etcd 3.6, the quota is unknown.
//   - members: the client does not know a member, an endpoint does not answer within 10 seconds, or
//     the endpoints belong to different clusters.
//   - ttl: the cluster has several members, and the Locker's TTL is below 30 seconds.
//
// What etcd does not tell the client's user is of [fencelock.LevelUnknown]. Check sees neither
// auto-compaction nor the client's keepalive settings.
func (l *Locker) Check(ctx context.Context) ([]fencelock.Finding, error) {
	keys := strings.ReplaceAll(escape(l.engine.Key("fencelock-check/")), "'", `'\''`)
	return l.engine.Check(ctx, lease.Checkup{
		Survey:      l.checkCluster,
		Interrupted: func(err error) bool { return isTemporary(err) || code(err) == codes.DeadlineExceeded },
		Denied:      isDenied,
		DeniedFix: "for a ROLE of the user, run `etcdctl role grant-permission --prefix ROLE readwrite '" + keys + "'`; " +
			"the keys of your locks need the same permission",
		WakeFix: "let etcd's watch streams through any proxy between the client and the members",
	})
}

func (l *Locker) checkCluster(ctx context.Context) (checkup.Report, error) {
	s, err := takeSurvey(ctx, l.driver.client)
	if err != nil {
		return checkup.Report{}, err
	}
	return checkup.Run(ctx,
		checkup.Known(checkup.Trial, checkLogin(s)),
		checkup.Known("version", checkVersion(s)),
		checkup.Known("alarms", checkAlarms(s)),
		checkup.Known("quota", checkQuota(s)),
		checkup.Known("members", checkMembers(s)),
		checkup.Known("ttl", checkTTL(s, l.ttl)))
}

func checkLogin(s survey) checkup.Answer {
	if len(s.answers) > 0 || !errors.Is(s.refusal, rpctypes.ErrUserEmpty) && !errors.Is(s.refusal, rpctypes.ErrAuthFailed) {
		return checkup.Answer{}
	}
	return checkup.Failure("etcd refuses the client, so locks do not work: "+s.refusal.Error(),
		"give the client the name and the password of an etcd user").EndSurvey()
}

// untold is the answer about something that no member has told us.
func untold(s survey, what, fix string) checkup.Answer {
	message := "etcd does not tell " + what
	if s.refusal != nil {
		message += ": " + s.refusal.Error()
	}
	return checkup.Unknown(message, fix)
}

// okOnMembers says that something is verified only for the members that have told their status.
func okOnMembers(s survey, message string) checkup.Answer {
	if s.silence != nil || len(s.voters) == 0 || s.reached() < len(s.voters) {
		message += ", on the members that have answered"
	}
	return checkup.OK(message)
}

// version is major, minor and patch.
type version [3]int

func parseVersion(text string) (v version, ok bool) {
	_, err := fmt.Sscanf(text, "%d.%d.%d", &v[0], &v[1], &v[2])
	return v, err == nil
}

func (v version) before(other version) bool { return slices.Compare(v[:], other[:]) < 0 }

// endsRenewedLeases reports whether a version lacks the fix of etcd#15247.
func (v version) endsRenewedLeases() bool {
	return v.before(version{3, 4, 31}) || !v.before(version{3, 5, 0}) && v.before(version{3, 5, 13})
}

func checkVersion(s survey) checkup.Answer {
	const wanted = "3.4.31 or later, but not 3.5.0 to 3.5.12"
	var versions []string
	known := len(s.answers) > 0
	for _, a := range s.answers {
		v, ok := parseVersion(a.status.Version)
		if ok && v.endsRenewedLeases() {
			return checkup.Warning(fmt.Sprintf("%s runs etcd %s, where a leader that has hung can end leases that were renewed, "+
				"so there can be two holders", a.endpoint, a.status.Version), "upgrade the members, one at a time, to "+wanted)
		}
		versions, known = append(versions, a.status.Version), known && ok
	}
	if !known {
		return untold(s, "its version", "see that `etcdctl endpoint status --cluster` shows "+wanted)
	}
	slices.Sort(versions)
	return okOnMembers(s, "etcd "+strings.Join(slices.Compact(versions), ", "))
}

const autoCompaction = "--auto-compaction-retention=1h"

// spaceFix frees the space of the history. Auto-compaction alone would take an hour to free any.
var spaceFix = "take a snapshot, and only then compact and defragment; compacting drops the history of all keys for good, " +
	"and defragmenting blocks each member in turn" + checkup.Steps("docs/consensus.md#a-full-database")

// raises reports whether the status of a member has this alarm.
func (a answer) raises(alarm pb.AlarmType) bool {
	return strings.Contains(strings.Join(a.status.Errors, " "), alarm.String())
}

func checkAlarms(s survey) checkup.Answer {
	known := false
	for _, a := range s.answers {
		switch {
		case a.raises(pb.AlarmType_CORRUPT):
			return checkup.Failure("the alarm CORRUPT is raised: the members' data differ, and etcd refuses locks",
				"back up each member's data, and replace the member that `etcdctl alarm list` names, as etcd's manual says "+
					"under Data Corruption; only then run `etcdctl alarm disarm`").SkipTrial()
		case a.raises(pb.AlarmType_NOSPACE):
			return checkup.Failure("the alarm NOSPACE is raised, so etcd grants no locks", spaceFix).SkipTrial()
		}
		v, _ := parseVersion(a.status.Version)
		known = known || !v.before(version{3, 4, 0}) // the status of older ones has no alarms
	}
	if !known {
		return untold(s, "its alarms", "see that `etcdctl alarm list` shows none")
	}
	return checkup.OK("none is raised")
}

func checkQuota(s survey) checkup.Answer {
	mib := func(bytes int64) string { return fmt.Sprintf("%.1f MiB", float64(bytes)/(1<<20)) }
	var largest int64
	known := len(s.answers) > 0
	for _, a := range s.answers {
		size, quota := a.status.DbSize, a.status.DbSizeQuota // negative if none, 0 if not told
		switch {
		case a.raises(pb.AlarmType_NOSPACE):
			return checkup.Answer{} // the finding alarms says so
		case quota > 0 && float64(size) >= quotaWarning*float64(quota):
			return checkup.Warning(fmt.Sprintf("%s has used %s of its quota of %s; at the quota, etcd grants no locks",
				a.endpoint, mib(size), mib(quota)), spaceFix)
		}
		largest, known = max(largest, size), known && quota != 0
	}
	if !known {
		return untold(s, "its quota", "see that the DB SIZE of `etcdctl endpoint status --cluster` is well below "+
			"--quota-backend-bytes, 2 GiB by default, and that etcd runs with a flag such as "+autoCompaction)
	}
	return okOnMembers(s, "the database has "+mib(largest)+", well below the quota")
}

func checkMembers(s survey) checkup.Answer {
	for _, a := range s.answers {
		if first := s.answers[0]; a.status.Header.GetClusterId() != first.status.Header.GetClusterId() {
			return checkup.Failure(fmt.Sprintf("%s and %s belong to different clusters, so there can be two holders", first.endpoint, a.endpoint),
				"give the client the endpoints of one cluster, as `etcdctl member list` shows them").SkipTrial()
		}
	}
	switch {
	case s.silence != nil:
		return checkup.Warning(fmt.Sprintf("an endpoint does not answer, so the next member that fails can cost locks: %v", s.silence),
			"start that member, or correct the client's endpoints")
	case len(s.voters) == 0 || len(s.answers) == 0:
		return untold(s, "its members", "see that the client's endpoints name all members of `etcdctl member list`")
	case s.reached() == len(s.voters):
		return checkup.OK(fmt.Sprintf("the client reaches %d of %[1]d", len(s.voters)))
	}
	var urls []string
	for _, m := range s.voters {
		urls = append(urls, m.ClientURLs[:min(1, len(m.ClientURLs))]...)
	}
	return checkup.Warning(
		fmt.Sprintf("the client knows %d of %d members, so one that fails can cost locks although the cluster works", s.reached(), len(s.voters)),
		"give the client the endpoints of all members: "+strings.Join(urls, ","))
}

func checkTTL(s survey, ttl time.Duration) checkup.Answer {
	fix := fmt.Sprintf("raise the TTL to %v; the lock of a holder that crashes then stays taken for that long", clusterTTL)
	switch {
	case ttl >= clusterTTL:
		return checkup.OK(fmt.Sprintf("%v leaves the time to turn from a member that hangs to another", ttl))
	case len(s.voters) == 1:
		return checkup.OK(fmt.Sprintf("%v, on a single member", ttl))
	case len(s.voters) == 0:
		return untold(s, fmt.Sprintf("whether it has several members, for which a TTL of %v is too short", ttl), "if it has, "+fix)
	}
	return checkup.Warning(fmt.Sprintf("with a TTL of %v, one of the %d members that hangs can cost holders their locks", ttl, len(s.voters)), fix)
}
