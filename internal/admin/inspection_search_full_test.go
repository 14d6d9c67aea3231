//go:build full

package admin_test

import (
	"context"
	"database/sql"
	"flag"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/admin/inspection"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

var (
	searchedEvents = flag.Int("events", 1_000_000, "events in the outbox of BenchmarkSearchOfPayloads")
	searchedShards = flag.Int("shards", 64, "shards of that outbox")
	writersPeriod  = flag.Duration("writing", 5*time.Second, "how long each rate of its writers is measured")
)

// Each payload has 300 bytes. Only the oldest event has the wanted order, so the search reads all.
const (
	fillSQL = `insert into millrace.outbox (event_id, topic, payload)
		select gen_random_uuid(), 'orders', convert_to(rpad('{"order":"o-' || lpad(n::text, 9, '0') || '","note":"', 298, md5(n::text)) || '"}', 'UTF8')
		  from generate_series(1, $1::integer) n`
	wantedOrder = "o-000000001"
	plainSQL    = `select count(*) from millrace.outbox where position($1::bytea in payload) > 0`
	writeSQL    = `insert into millrace.outbox (event_id, topic, payload) values (gen_random_uuid(), 'orders', convert_to(repeat('x', 300), 'UTF8'))`
)

// BenchmarkSearchOfPayloads compares a search of the whole outbox with one plain scan, with and without parallel workers. It
// then measures four writers: alone, during searches, and during plain scans. Run it with -benchtime 5x.
func BenchmarkSearchOfPayloads(b *testing.B) {
	db := testkit.Open(b, "postgres", testkit.StartPostgres(b).DSN())
	db.SetMaxIdleConns(8)
	require.NoError(b, migrations.Up(b.Context(), db, migrations.Config{Shards: *searchedShards}))
	testkit.Exec(b, db, fillSQL, *searchedEvents)
	testkit.Exec(b, db, "vacuum analyze millrace.outbox")
	testkit.Exec(b, db, "checkpoint")

	payloads := payloadsWith(db, wantedOrder)
	search := func() {
		found, err := payloads.Find(b.Context())
		require.NoError(b, err)
		require.Len(b, found.Events, 1)
		require.Empty(b, found.Next)
	}
	scan := func() { require.Equal(b, 1, testkit.Scan[int](b, db, plainSQL, []byte(wantedOrder))) }

	serialScan := func() {
		counts, err := postgres.CollectPlanned(b.Context(), db, postgres.NoWorkers, func(n *int) []any { return []any{n} }, plainSQL, []byte(wantedOrder))
		require.NoError(b, err)
		require.Equal(b, []int{1}, counts)
	}

	var heap uint64
	payloads.Progress = func(inspection.Found) {
		var memory runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&memory)
		heap = max(heap, memory.HeapAlloc)
	}
	search()
	payloads.Progress = nil

	var searching, scanning, scanningSerially time.Duration
	for b.Loop() {
		scanning += timed(scan)
		scanningSerially += timed(serialScan)
		searching += timed(search)
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(searching.Seconds()*1000/float64(b.N), "search-ms")
	b.ReportMetric(scanning.Seconds()*1000/float64(b.N), "scan-ms")
	b.ReportMetric(searching.Seconds()/scanning.Seconds(), "of-scan")
	b.ReportMetric(searching.Seconds()/scanningSerially.Seconds(), "of-serial-scan")
	b.ReportMetric(float64(heap)/(1<<20), "heap-MiB")
	b.ReportMetric(writersRate(b, db, func() { require.NoError(b, backoff.Sleep(b.Context(), *writersPeriod)) }), "writes/s-alone")
	b.ReportMetric(writersRate(b, db, search), "writes/s-search")
	b.ReportMetric(writersRate(b, db, scan), "writes/s-scan")
}

func timed(work func()) time.Duration {
	began := time.Now()
	work()
	return time.Since(began)
}

// writersRate returns the events a second that four writers commit while meanwhile runs again and again.
func writersRate(b *testing.B, db *sql.DB, meanwhile func()) float64 {
	var written atomic.Int64
	var writers sync.WaitGroup
	writing, stop := context.WithCancel(b.Context())
	defer writers.Wait()
	defer stop()
	for range 4 {
		writers.Go(func() {
			for writing.Err() == nil {
				if _, err := db.ExecContext(b.Context(), writeSQL); !assert.NoError(b, err) {
					return
				}
				written.Add(1)
			}
		})
	}
	began := time.Now()
	for time.Since(began) < *writersPeriod {
		meanwhile()
	}
	return float64(written.Load()) / time.Since(began).Seconds()
}
