package pgstore

import (
	"context"

	"github.com/fencelock/fencelock/internal/checkup"
)

// cluster has a finding only on Citus. Every node there can write to the distributed tables, but
// has its own advisory locks and its own ordinary tables, such as ours.
func (c *checker) cluster(ctx context.Context) (checkup.Answer, error) {
	const (
		isCitus  = `SELECT to_regclass('pg_dist_local_group') IS NOT NULL`
		isWorker = `SELECT groupid <> 0 FROM pg_dist_local_group`
	)
	var citus, worker bool
	err := c.db.Do(ctx, func(conn Conn) error {
		if err := QueryRow(ctx, conn.Unprepared(), isCitus, nil, &citus); err != nil || !citus {
			return err
		}
		return QueryRow(ctx, conn.Unprepared(), isWorker, nil, &worker)
	})
	switch {
	case err != nil || !citus:
		return checkup.Answer{}, err
	case worker:
		return checkup.Warning("the server is a Citus worker, and the other nodes do not see its locks and fences",
			"stop all processes, and then connect them to the coordinator; "+
				"if they have used several nodes, look for lost updates"), nil
	}
	return checkup.Unknown("on Citus, the next holder can miss a commit that spans several shards",
		"look up whether a job writes to several shards; if so, read with FOR NO KEY UPDATE, "+
			"which protects only rows that already exist"), nil
}
