package mysql

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/checkup"
)

func TestCheckWarnsOfVitessUnlessATransactionStaysOnOneShard(t *testing.T) {
	const (
		mode        = "session.transaction_mode"
		onePrimary  = "global.group_replication_single_primary_mode"
		consistency = "session.group_replication_consistency"
	)
	type server = map[string]string
	type finding struct {
		level fencelock.Level
		about string
	}
	ok := finding{fencelock.LevelOK, "neither Galera"}
	shards := finding{fencelock.LevelUnknown, "shard by shard"}
	group := finding{fencelock.LevelUnknown, "a new primary"}
	for name, c := range map[string]struct {
		server server
		want   []finding
	}{
		"MySQL or MariaDB":       {server{}, []finding{ok}},
		"Vitess by default":      {server{mode: "MULTI"}, []finding{shards}},
		"two-phase commit":       {server{mode: "TWOPC"}, []finding{shards}},
		"a mode that is not set": {server{mode: "UNSPECIFIED"}, []finding{shards}},
		"one shard":              {server{mode: "SINGLE"}, []finding{ok}},
		"one shard on a group": {
			server{mode: "SINGLE", onePrimary: "1", consistency: "EVENTUAL"}, []finding{group},
		},
		"several shards on groups": {
			server{mode: "MULTI", onePrimary: "1", consistency: "EVENTUAL"},
			[]finding{shards, group},
		},
	} {
		t.Run(name, func(t *testing.T) {
			asked := checker{variables: map[string]string{}}
			for _, scoped := range checkedVariables { // Check sees only what it asks for
				if value, has := c.server[scoped]; has {
					_, variable, _ := strings.Cut(scoped, ".")
					asked.variables[variable] = value
				}
			}
			report, err := checkup.Run(t.Context(), checkup.Known("cluster", asked.cluster()))
			require.NoError(t, err)
			require.Empty(t, report.NoTrial)
			require.Len(t, report.Findings, len(c.want))
			for i, want := range c.want {
				require.Equal(t, want.level, report.Findings[i].Level)
				require.Contains(t, report.Findings[i].Message, want.about)
			}
		})
	}
}
