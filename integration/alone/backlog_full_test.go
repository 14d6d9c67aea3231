//go:build full

package alone_test

import (
	"context"
	"database/sql"
	"runtime"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

func TestMemoryStaysFlatForAMillionEvents(t *testing.T) {
	const events, samples = 1_000_000, 10
	db, dsn := newDatabase(t)
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, event_type, partition_key, payload)
		select n, 'deposits', 'deposited', n % 5000, rpad('{}', 200)::bytea from generate_series(1, $1) n`, events)
	config := onPostgres
	config.Upkeep.Mode = pipeline.UpkeepOff
	p := open(t, dsn, config)
	var handled atomic.Int64
	require.NoError(t, p.Consume("count", handlers.ConsumerConfig{}, deposited.OnSlice(func(_ context.Context, _ *sql.Tx, items []handlers.Item[deposit]) error {
		handled.Add(int64(len(items)))
		return nil
	})))
	testkit.Run(t, p)
	var heaps []uint64
	for n := range int64(samples) {
		require.Eventually(t, func() bool { return handled.Load() >= (n+1)*events/samples }, 5*time.Minute, 10*time.Millisecond)
		var memory runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&memory)
		heaps = append(heaps, memory.HeapAlloc>>20)
	}
	t.Logf("MiB of heap after each tenth: %v", heaps)
	require.Less(t, slices.Max(heaps), uint64(100), "the payloads alone have 190 MiB")
}
