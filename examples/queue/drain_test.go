package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/testserver"
)

// After a failover has lost the claim of token 34, the previous worker may have finished the job.
func TestAWorkerWhoseClaimIsLostCannotFinish(t *testing.T) {
	db := testserver.StartPostgres(t)
	db.Exec("CREATE TABLE jobs AS SELECT 1 AS id, 'A' AS done_by, 33 AS fence_token")
	db.Exec(finishJobFenced, 1, 34, "B")
	require.Equal(t, []string{"A"}, db.Strings("SELECT done_by FROM jobs"))
}
