package metrics_test

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/status/ledgermetrics"
	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/metrics"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/retention"
)

func panics[T any]() T { panic("a bug") }

func TestAScrapeLeavesOutTheStatsThatPanic(t *testing.T) {
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(metrics.NewRelayCollector(panics[outbox.Stats]), metrics.NewRetentionCollector(panics[retention.Stats]),
		ledgermetrics.NewCollector(panics[ledger.ScheduleStats], panics[ledger.Level]))
	families, err := registry.Gather()
	require.NoError(t, err)
	require.Empty(t, families)
}
