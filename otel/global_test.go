package otel_test

import (
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/sdk/metric"

	"github.com/fencelock/fencelock"
	fencelockotel "github.com/fencelock/fencelock/otel"
)

// Only the first global provider of a process adopts the instruments that exist, so no other test
// may set one.
var initialProvider = otel.GetMeterProvider()

func TestFailureCountersExistIfTheGlobalProviderIsSetAfterNew(t *testing.T) {
	if otel.GetMeterProvider() != initialProvider {
		t.Skip("this test can run only once in a process")
	}
	start := func(opts ...fencelockotel.Option) *fencelockotel.Observer {
		o, err := fencelockotel.New(append(opts, fencelockotel.Names())...)
		require.NoError(t, err)
		o.Observe(t.Context(), fencelock.Event{Kind: fencelock.EventAcquire, Name: "leader", Token: 1})
		return o
	}
	ownReader, globalReader := metric.NewManualReader(), metric.NewManualReader()
	own := start(fencelockotel.MeterProvider(metric.NewMeterProvider(metric.WithReader(ownReader))))
	early := start()
	otel.SetMeterProvider(metric.NewMeterProvider(metric.WithReader(globalReader)))

	want, got := metrics(t, ownReader), metrics(t, globalReader)
	require.Len(t, want["fencelock.losses"], 10, "five reasons, with and without the name")
	for _, name := range []string{"losses", "renewals", "fence.checks", "warnings", "events.dropped"} {
		require.Equal(t, want["fencelock."+name], got["fencelock."+name], name)
	}
	require.Len(t, got["fencelock.acquisitions"], 4, "three results, and the errors of the name")
	runtime.KeepAlive(own)
	runtime.KeepAlive(early)
}
