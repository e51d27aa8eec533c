package pgstore

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/fencelock/fencelock/internal/checkup"
)

// describeWriting returns whether the session is read-only, and whether logical replication writes to
// the table $1 of the schema $2, or of the search_path.
const describeWriting = `
SELECT current_setting('transaction_read_only') = 'on', EXISTS (
	SELECT FROM pg_subscription_rel s JOIN pg_class c ON c.oid = s.srrelid JOIN pg_namespace n ON n.oid = c.relnamespace
	WHERE c.relname = $1::text AND CASE $2::text WHEN '' THEN pg_table_is_visible(c.oid) ELSE n.nspname = $2::text END)`

func (c *checker) readOnly(ctx context.Context) (checkup.Answer, error) {
	var readOnly, subscribed bool
	switch err := c.row(ctx, describeWriting, []any{c.db.tables.prefix + string(locksTable), c.db.tables.schema}, &readOnly, &subscribed); {
	case err != nil:
		return checkup.Answer{}, err
	case readOnly:
		return checkup.Failure("this server or session is read-only, so no lock can be acquired",
			"connect to the primary; if this is the primary, look up why default_transaction_read_only is on").SkipTrial().EndSurvey(), nil
	case subscribed:
		return checkup.Warning("a subscription copies the locks from another server, which does not know those that are taken here, so there can be two holders",
			"connect to the publisher, unless all processes lock on this server").SkipTrial(), nil
	}
	return checkup.OK("the server takes writes"), nil
}

// describeCommits returns what commits wait for, the slots of standbys that are not connected, and
// those of senders that pg_stat_replication does not list. Neon's storage has such a sender. We
// skip temporary slots and that of PostgreSQL 19 for conflicts, which are active without a sender.
const describeCommits = `
SELECT current_setting('synchronous_standby_names'), current_setting('synchronous_commit') = 'local',
	coalesce(string_agg(slot_name, ', ') FILTER (WHERE NOT active), ''),
	coalesce(string_agg(slot_name, ', ')
		FILTER (WHERE active AND active_pid NOT IN (SELECT pid FROM pg_stat_replication)), '')
FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT temporary AND slot_name <> 'pg_conflict_detection'`

// listSenders returns the name and sync_state of each receiver of WAL, and whether it is a standby.
// Every role sees them, but their state needs pg_read_all_stats. A base backup confirms no commit.
// An archiver, such as pg_receivewal or Barman, writes WAL and replays none. By default it confirms
// only full segments, so commits that wait for it hang.
const listSenders = `
SELECT application_name, coalesce(sync_state, ''), application_name !~ 'receive_?wal'
	AND (write_lsn IS NULL OR replay_lsn IS NOT NULL)
	AND NOT EXISTS (SELECT FROM pg_replication_slots s WHERE s.active_pid = r.pid AND s.slot_type = 'logical')
FROM pg_stat_replication r WHERE application_name <> 'pg_basebackup' ORDER BY 1`

// senders has the names of those who receive the WAL of this server.
type senders struct {
	standbys    []string
	unconfirmed []string // standbys that confirm no commit
	impostors   []string // others who may confirm a commit, such as logical consumers
	confirming  int      // how many may confirm a commit
	hidden      bool     // we know that only from their names
}

func (c *checker) readSenders(ctx context.Context, listed []string) (all senders, err error) {
	err = c.db.Do(ctx, func(conn Conn) error {
		all = senders{}
		return conn.Unprepared().Query(ctx, listSenders, nil, func(row Scanner) error {
			var name, state string
			var standby bool
			failure := row.Scan(&name, &state, &standby)
			confirms := state != "async" && slices.ContainsFunc(listed, func(l string) bool { return l == "*" || strings.EqualFold(l, name) })
			name, all.hidden = quoteIdentifier(name), state == ""
			if confirms {
				all.confirming++
			}
			if standby {
				all.standbys = append(all.standbys, name)
			}
			if standby && !confirms {
				all.unconfirmed = append(all.unconfirmed, name)
			}
			if !standby && confirms {
				all.impostors = append(all.impostors, name)
			}
			return failure
		})
	})
	return all, err
}

var (
	standbyList = regexp.MustCompile(`(?is)^\s*(?:ANY|FIRST)?\s*(\d+)\s*\((.*)\)\s*$`)
	standbyName = regexp.MustCompile(`"((?:[^"]|"")*)"|([^\s,]+)`)
)

// parseStandbyNames returns who may confirm a commit by synchronous_standby_names, and how many must.
func parseStandbyNames(setting string) (listed []string, needed int) {
	needed = min(1, len(setting))
	if m := standbyList.FindStringSubmatch(setting); m != nil {
		needed, _ = strconv.Atoi(m[1]) // the server has validated it
		setting = m[2]
	}
	for _, m := range standbyName.FindAllStringSubmatch(setting, -1) {
		listed = append(listed, strings.ReplaceAll(m[1], `""`, `"`)+m[2])
	}
	return listed, needed
}

func (c *checker) failover(ctx context.Context) (checkup.Answer, error) {
	var setting, absent, unlisted string
	var local bool
	if err := c.row(ctx, describeCommits, nil, &setting, &local, &absent, &unlisted); err != nil {
		return checkup.Answer{}, err
	}
	listed, needed := parseStandbyNames(setting)
	all, err := c.readSenders(ctx, listed)
	const risk = ", so a failover can lose locks and what the fence has admitted"
	waitForAll := "never promote a standby that may lack commits; or make commits wait for each standby (" + strings.Join(all.standbys, ", ") +
		"), at the cost that the writes of every client hang while one is down or lags; do not name a backup tool or use a wildcard" +
		checkup.Steps("docs/postgres.md#standbys")
	impostor := strings.Join(all.impostors, ", ") + " is no standby, but synchronous_standby_names lets it confirm commits in place of one" + risk
	switch spare := len(all.standbys) > 0 && all.confirming > needed; {
	case err != nil:
		return checkup.Answer{}, err
	case all.confirming+len(strings.Fields(unlisted)) < needed && !local:
		return checkup.Failure(fmt.Sprintf("every commit hangs, because synchronous_standby_names = '%s' needs %d standbys, and %d are connected", setting, needed, all.confirming),
			checkup.AskAboutPromotion("standby")+checkup.Steps("docs/postgres.md#a-missing-standby")).SkipTrial(), nil
	case all.confirming < needed && !local:
		return checkup.Unknown("commits may wait for the replication slot "+unlisted+", whose sender pg_stat_replication does not list",
			"look up whether your provider's failover keeps every commit"), nil
	case len(all.unconfirmed) > 0:
		return checkup.Warning("commits do not wait for the standby "+strings.Join(all.unconfirmed, ", ")+risk, waitForAll), nil
	case len(all.standbys) > 0 && local:
		return checkup.Warning("with synchronous_commit = local, commits wait for no standby"+risk, waitForAll), nil
	case spare && len(all.impostors) > 0 && all.hidden:
		return checkup.Unknown("sync_state is hidden from this role; by its name, "+impostor, waitForAll), nil
	case spare && len(all.impostors) > 0:
		return checkup.Warning(impostor, waitForAll), nil
	case spare:
		return checkup.Unknown(fmt.Sprintf("commits wait for only %d of the %d standbys", needed, len(all.standbys)),
			"look up whether a failover promotes only a standby that has every commit"), nil
	case absent != "":
		return checkup.Unknown("nobody is connected to the replication slot "+absent+", whose standby may lack commits",
			"look up whether that standby can be promoted, and check again when it is connected"), nil
	case len(all.standbys) == 0:
		return checkup.OK("no standby streams from this server"), nil
	}
	return checkup.OK("commits wait for the standby " + strings.Join(all.standbys, ", ")), nil
}
