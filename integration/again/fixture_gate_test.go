//go:build gate

package again_test

import (
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/ledger"
)

func (f *fixture) count(query string, args ...any) int {
	f.t.Helper()
	return testkit.Scan[int](f.t, f.db, "select count(*) from "+query, args...)
}

func (f *fixture) requireBalance() {
	f.t.Helper()
	f.await("not exists (select from millrace.outbox o where not exists (select from millrace.outbox_receipt r where (r.shard, r.position) = (o.shard, o.position)))")
	l, err := ledger.New(f.db, ledger.Config{Connection: kafka.Connection{Brokers: f.Brokers}}, nil)
	require.NoError(f.t, err)
	report, err := l.Run(f.t.Context())
	require.NoError(f.t, err)
	require.Empty(f.t, report.Anomalies)
	require.True(f.t, report.Balanced)
}
