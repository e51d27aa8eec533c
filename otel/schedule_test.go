package otel_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/sdk/metric"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mem"
	fencelockotel "github.com/fencelock/fencelock/otel"
	"github.com/fencelock/fencelock/schedule"
)

// scheduled returns the metrics of thirty replicas after ten hourly slots.
func scheduled(t *testing.T, work func(*mem.Server)) (got map[string]map[string]float64) {
	synctest.Test(t, func(t *testing.T) {
		reader, server := metric.NewManualReader(), mem.NewServer()
		provider := metric.NewMeterProvider(metric.WithReader(reader))
		o, err := fencelockotel.New(fencelockotel.MeterProvider(provider), fencelockotel.Names())
		require.NoError(t, err)
		ctx, stop := context.WithTimeout(t.Context(), 10*time.Hour+30*time.Minute)
		defer stop()
		job := func(context.Context, time.Time, fencelock.Token) error { work(server); return nil }
		var all sync.WaitGroup
		for range 30 {
			l, err := mem.New(server, fencelock.Observe(o.Observe))
			require.NoError(t, err)
			all.Go(func() {
				assert.NoError(t, schedule.Every(ctx, l, "report", time.Hour, job))
				assert.NoError(t, l.Close(t.Context()))
			})
		}
		all.Wait()
		got = metrics(t, reader)
	})
	return got
}

// ofReceipts adds up the series of receipts whose attributes contain text.
func ofReceipts(series map[string]float64, text string) (sum float64) {
	for attrs, value := range series {
		if strings.Contains(attrs, "name=report/schedule/") && strings.Contains(attrs, text) {
			sum += value
		}
	}
	return sum
}

// The alerts look for failed or slow acquisitions, long holds, losses, failed renewals and warnings.
func TestAReceiptIsOneQuickAcquisitionForEachSlot(t *testing.T) {
	got := scheduled(t, func(*mem.Server) {})
	require.EqualValues(t, 10, ofReceipts(got["fencelock.acquisitions"], ""))
	require.EqualValues(t, 10, ofReceipts(got["fencelock.acquisitions"], "result=acquired"))
	for _, name := range []string{
		"wait.duration", "hold.duration", "held", "held.age", "losses", "renewals", "warnings",
	} {
		require.Zero(t, ofReceipts(got["fencelock."+name], ""), name)
	}
}

// OnlyErrors would fire if a name had errors, and no answer after them.
func TestAReceiptThatMeetsAShortOutageEndsWithAnAnswer(t *testing.T) {
	got := scheduled(t, func(server *mem.Server) {
		server.Fail(errors.New("restarting"))
		time.AfterFunc(time.Second, func() { server.Fail(nil) })
	})
	require.Positive(t, ofReceipts(got["fencelock.acquisitions"], "result=error"))
	require.EqualValues(t, 10, ofReceipts(got["fencelock.acquisitions"], "result=acquired"))
}
