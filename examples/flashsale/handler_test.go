package main

import (
	"context"
	"errors"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/groupcommit"
)

func TestEachOutcomeHasItsStatusAndOnlyAFailureIsLoggedAsOne(t *testing.T) {
	ends := func(refusal, err error) job {
		return func(_ context.Context, _ int64, take func() ([]*claim, error)) error {
			group, _ := take()
			refuseAll(group, refusal)
			return err
		}
	}
	hangs := func(ctx context.Context, _ int64, _ func() ([]*claim, error)) error {
		<-ctx.Done()
		return errors.New("bad connection")
	}
	defer log.SetOutput(log.Writer())
	for name, c := range map[string]struct {
		work     job
		patience time.Duration // of the client
		status   int
		log      string
	}{
		"sold out":      {ends(errSoldOut, nil), time.Hour, 410, `^$`},
		"unknown sale":  {ends(errUnknownSale, nil), time.Hour, 503, `^.*7 does not exist\n$`},
		"rejected":      {ends(nil, groupcommit.ErrRejected), time.Hour, 400, `^.*customer 1:.*\n$`},
		"failed":        {ends(nil, errors.New("down")), time.Hour, 503, `^.*has failed: down\n$`},
		"client leaves": {hangs, time.Millisecond, 503, `^$`},
		"server hangs":  {hangs, time.Hour, 503, `^.*have left after 2s\n$`},
	} {
		var entries strings.Builder
		log.SetOutput(&entries)
		reply := httptest.NewRecorder()
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), c.patience)
			defer cancel()
			request := httptest.NewRequestWithContext(ctx, http.MethodPost, "/coupons/1", nil)
			routes(start(logged(c.work)), theSale).ServeHTTP(reply, request)
			synctest.Wait()
		})
		require.Equal(t, c.status, reply.Code, name)
		require.Regexp(t, c.log, entries.String(), name)
	}
}
