//go:build full

package recovery_test

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/pipeline"
)

// BenchmarkBlocked compares a backlog behind parked events with the same backlog in the topic. Run it with -benchtime 1x.
func BenchmarkBlocked(b *testing.B) {
	for _, c := range []struct{ keys, jobs int }{{1, 5000}, {100, 5000}, {100, 50_000}} {
		b.Run(fmt.Sprintf("keys=%d/jobs=%d", c.keys, c.jobs), func(b *testing.B) {
			for b.Loop() {
				topic, _ := drain(b, c.keys, c.jobs, (*service).handler, false)
				blocked, heap := drain(b, c.keys, c.jobs, (*service).handler, true)
				b.ReportMetric(blocked, "jobs/s")
				b.ReportMetric(blocked/topic, "of-topic")
				b.ReportMetric(heap, "heap-MiB")
			}
		})
	}
}

// BenchmarkCalls compares calls that return at once with a handler. Run it with -benchtime 1x.
func BenchmarkCalls(b *testing.B) {
	for b.Loop() {
		handled, _ := drain(b, 100, 5000, (*service).handler, false)
		calls, _ := drain(b, 100, 5000, (*service).call, false)
		b.ReportMetric(calls, "calls/s")
		b.ReportMetric(calls/handled, "of-handler")
	}
}

// drain works off a backlog on PostgreSQL alone. It returns the jobs a second, and the largest live heap in MiB meanwhile.
func drain(b *testing.B, keys, jobs int, route func(*service) handlers.Route, blocked bool) (rate, heap float64) {
	s := newService(b, pipeline.Postgres)
	for from := 0; from < jobs; from += 500 {
		testkit.Exec(b, s.db, publishSQL, s.queued.Topic, keys, from, from+499)
	}
	await := func(table string, meanwhile func()) {
		for began := time.Now(); s.count(table) < jobs; meanwhile() {
			require.Less(b, time.Since(began), 5*patience, "not all jobs are in %s", table)
			require.NoError(b, backoff.Sleep(b.Context(), time.Second))
		}
	}
	repair := func() {}
	if blocked {
		repair = s.fail(errDown)
	}
	defer s.start(handlers.ConsumerConfig{
		Retry: &middleware.Retry{MaxRetries: 1, InitialInterval: time.Millisecond},
		Park:  &middleware.Park{MaxRounds: 1000, MinDelay: 500 * time.Millisecond, MaxDelay: time.Second},
	}, route(s))()
	if blocked {
		await("millrace.inbox", func() {})
	}
	repair()
	await("effect", func() {
		var memory runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&memory)
		heap = max(heap, float64(memory.HeapAlloc)/(1<<20))
	})
	s.assertOrder()
	return testkit.Scan[float64](b, s.db, "select count(*) / extract(epoch from max(at) - min(at)) from effect"), heap
}
