//go:build full

package failover_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/measure"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
)

// BenchmarkRelayWithAStandby alternates two relays on one primary with a synchronous standby. With synchronous_commit=local, none
// of a relay's statements waits for the standby.
func BenchmarkRelayWithAStandby(b *testing.B) {
	const backlog, singles = 100_000, 50
	pair := newPair(b)
	const insert = `insert into millrace.outbox (event_id, topic, partition_key, payload)
		select gen_random_uuid(), $1, n % 1000, convert_to(repeat(md5(n::text), 10), 'UTF8') from generate_series(1, $2::int) n`
	try := func(level string) (rate, milliseconds float64) {
		topic, dsn := testkit.Topic(b, 6), pair.Primary.DSN()+"&synchronous_commit="+level
		testkit.Exec(b, pair.DB, insert, topic, backlog)
		pair.SetSynchronous(true) // waits until the standby has replayed the backlog
		began := time.Now()
		r := startRelay(b, testkit.Open(b, "pgx", dsn), kafkaAt(b, testkit.Kafka(b)...), outbox.SubscriberConfig{DirectURL: dsn})
		testkit.Eventually(b, func() bool { return r.Stats().Sent == backlog }, patience, tick)
		rate = backlog / time.Since(began).Seconds()
		before, next := r.Stats().Latency.Sum, time.Tick(100*time.Millisecond)
		for range singles {
			<-next
			testkit.Exec(b, pair.DB, insert, topic, 1)
		}
		testkit.Eventually(b, func() bool { return r.Stats().Sent == backlog+singles }, patience, tick)
		require.NoError(b, r.Close())
		return rate, (r.Stats().Latency.Sum - before) / singles * 1000
	}
	try("local") // warms the broker up
	var ratios, added []float64
	for b.Loop() {
		rate, latency := try("on")
		plainRate, plainLatency := try("local")
		b.Logf("%.0f against %.0f events a second, %.1f against %.1f ms", rate, plainRate, latency, plainLatency)
		ratios, added = append(ratios, rate/plainRate), append(added, latency-plainLatency)
	}
	b.ReportMetric(measure.Median(ratios), "rate-ratio")
	b.ReportMetric(measure.Median(added), "added-ms")
}
