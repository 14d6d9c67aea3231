//go:build gate

package cli_test

import (
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// benchFields are the fields that every measurement reports.
var benchFields = []string{
	"cpu_seconds", "duplicated", "events", "events_per_second", "idle_queries_per_second", "limit_per_second", "lost", "p50_ms",
	"p99_ms", "ratio", "reordered", "rss_mb", "seconds", "services", "services.kafka", "services.postgres",
}

// benchmark runs a measurement and returns its report. It checks that all fields are present and that everything is cleaned
// up. The measured speeds do not matter.
func benchmark(t *testing.T, kafka bool, moreFields []string, args ...string) map[string]any {
	t.Helper()
	_, dsn := testkit.Database(t)
	environment := []string{"MILLRACE_DATABASE_URL=" + dsn}
	if kafka {
		environment = append(environment, kafkaEnvironment(t)...)
	}
	args = append([]string{"bench"}, append(args, "--json", "--state-dir", t.TempDir())...)
	done := run(t, command(t, millrace, environment, args...))
	require.Contains(t, []int{0, 3}, done.code, done.stderr)
	require.Equal(t, slices.Sorted(slices.Values(append(moreFields, benchFields...))), done.names(t))
	var report map[string]any
	done.document(t, &report)
	code := 0
	if sustained, ok := report["sustained"].(map[string]any); ok && sustained["flat"] == false {
		code = 3 // in two seconds of a busy machine a backlog may grow
	}
	require.Equal(t, code, done.code, done.stderr)
	require.Zero(t, report["lost"])
	require.Zero(t, report["reordered"])
	return report
}

// steady runs "bench steady" and returns its report. The default window is a second. On a busy machine, a short run need not be flat.
func steady(t *testing.T, environment []string, args ...string) (report map[string]any) {
	t.Helper()
	args = append([]string{"bench", "steady", "--window", "1s", "--json", "--state-dir", testkit.StateDir(t)}, args...)
	done := run(t, command(t, millrace, environment, args...))
	require.Contains(t, []int{0, 3}, done.code, done.stderr)
	done.document(t, &report)
	for _, one := range report["runs"].([]any) {
		run := one.(map[string]any)
		require.Greater(t, run["events"], 0.0)
		for _, name := range []string{"lost", "duplicated", "reordered", "unbalanced"} {
			require.Zero(testkit.Promise(t), run[name], "%s of %s", name, run["system"])
		}
	}
	return report
}

func testBenchReports(t *testing.T) {
	relayFields := []string{"dead_tuples", "payload_bytes", "relay_cpu_us_per_event"}
	positive := func(t *testing.T, report map[string]any, names ...string) {
		t.Helper()
		for _, name := range names {
			require.Greater(t, report[name], 0.0, name)
		}
	}
	t.Run("relay", func(t *testing.T) {
		t.Parallel()
		report := benchmark(t, true, relayFields, "relay", "--events", "3000", "--hold-transaction")
		positive(t, report, "cpu_seconds", "rss_mb", "p50_ms", "p99_ms", "idle_queries_per_second", "relay_cpu_us_per_event")
		require.InDelta(t, 3000, report["events"], 0)
		require.Zero(t, report["dead_tuples"])
	})
	t.Run("relay with large payloads", func(t *testing.T) {
		t.Parallel()
		report := benchmark(t, true, relayFields, "relay", "--events", "200", "--payload-bytes", "10000")
		require.InDelta(t, 10000, report["payload_bytes"], 0)
	})
	t.Run("relay sustained", func(t *testing.T) {
		t.Parallel()
		report := benchmark(t, true, append([]string{
			"sustained", "sustained.asked_per_second", "sustained.flat", "sustained.final_backlog", "sustained.max_backlog",
			"sustained.written_per_second",
		}, relayFields...), "relay", "--events", "500", "--sustained", "2s", "--rate", "200")
		positive(t, report, "events", "events_per_second", "cpu_seconds")
		require.InDelta(t, 200, report["sustained"].(map[string]any)["asked_per_second"], 0)
		positive(t, report["sustained"].(map[string]any), "written_per_second")
	})
	t.Run("hot key", func(t *testing.T) {
		t.Parallel()
		report := benchmark(t, true, relayFields, "hot-key", "--events", "500")
		positive(t, report, "cpu_seconds", "rss_mb", "p50_ms", "idle_queries_per_second")
		require.InDelta(t, 500, report["events"], 0)
	})
	t.Run("latency", func(t *testing.T) {
		t.Parallel()
		report := benchmark(t, true, relayFields, "latency", "--events", "50", "--rate", "50")
		positive(t, report, "events_per_second", "cpu_seconds", "rss_mb", "p50_ms", "p99_ms", "idle_queries_per_second")
		for _, name := range []string{"limit_per_second", "ratio", "relay_cpu_us_per_event"} {
			require.Nil(t, report[name], name)
		}
	})
	t.Run("consume", func(t *testing.T) {
		t.Parallel()
		fields := []string{"batch_events_per_second", "batch_ratio", "consumers", "slice_events_per_second", "slice_of_limit", "slice_ratio", "stock_events_per_second"}
		for _, name := range []string{
			"cpu_us_per_event", "duplicated", "events", "events_per_second", "lost", "name", "p50_ms", "p99_ms", "reordered",
			"round_trips_per_event", "seconds", "sessions", "sessions.client", "sessions.commit", "sessions.cpu", "sessions.lock", "sessions.other",
		} {
			fields = append(fields, "consumers[]."+name)
		}
		profile := filepath.Join(t.TempDir(), "cpu.pprof")
		report := benchmark(t, true, fields, "consume", "--events", "600", "--keys", "100", "--profile", profile)
		positive(t, report, "events_per_second", "limit_per_second", "ratio", "p50_ms", "p99_ms", "cpu_seconds", "rss_mb",
			"batch_events_per_second", "batch_ratio", "slice_events_per_second", "slice_of_limit", "slice_ratio", "stock_events_per_second")
		require.Zero(t, report["duplicated"])
		require.Nil(t, report["idle_queries_per_second"])
		require.FileExists(t, profile)
		var names []any
		for _, one := range report["consumers"].([]any) {
			run := one.(map[string]any)
			names = append(names, run["name"])
			require.InDelta(t, 600, run["events"], 0)
			require.Zero(t, run["lost"])
			positive(t, run, "round_trips_per_event", "cpu_us_per_event")
		}
		require.Equal(t, []any{"stock", "single", "batch", "bare", "slice", "bare_slice"}, names)
	})
	t.Run("reconcile", func(t *testing.T) {
		t.Parallel()
		fields := []string{"balanced", "findings", "operations", "postgres_cpu_us_per_event", "seconds_per_million", "sum", "written_meanwhile"}
		report := benchmark(t, true, fields, "reconcile", "--events", "1500", "--rate", "100")
		positive(t, report, "seconds", "seconds_per_million", "events_per_second", "rss_mb", "cpu_seconds", "written_meanwhile")
		require.Equal(t, true, report["balanced"])
		require.Zero(t, report["findings"])
		require.InDelta(t, 2000, report["events"], 0) // two of each aggregate
		require.GreaterOrEqual(t, report["operations"], 2000.0)
		require.Equal(t, report["operations"], report["sum"])
	})
	t.Run("retention", func(t *testing.T) {
		t.Parallel()
		fields := []string{"baseline_p99_ms", "deadlocks", "postgres_cpu_us_per_event", "rounds", "wrongly_deleted"}
		for _, name := range []string{
			"baseline_p99_ms", "handled", "p99_ms", "seconds", "tables", "tables[].table", "tables[].filled_mb", "tables[].filled_index_mb",
			"tables[].cleaned_mb", "tables[].cleaned_index_mb",
		} {
			fields = append(fields, "rounds[]."+name)
		}
		report := benchmark(t, true, fields, "retention", "--rows", "1000", "--rounds", "2", "--rate", "100", "--baseline", "1s")
		positive(t, report, "seconds", "events_per_second", "rss_mb", "cpu_seconds", "p50_ms", "p99_ms", "baseline_p99_ms", "ratio")
		require.Zero(t, report["wrongly_deleted"])
		require.Zero(t, report["deadlocks"])
		require.InDelta(t, 2000, report["events"], 0)
		require.Len(t, report["rounds"], 2)
		for _, one := range report["rounds"].([]any) {
			var tables []any
			for _, size := range one.(map[string]any)["tables"].([]any) {
				tables = append(tables, size.(map[string]any)["table"])
			}
			require.Equal(t, []any{"outbox_receipt_batch", "outbox", "inbox"}, tables)
		}
	})
	t.Run("everyday", func(t *testing.T) {
		t.Parallel()
		_, dsn := testkit.Database(t)
		done := run(t, command(t, millrace, append(kafkaEnvironment(t), "MILLRACE_DATABASE_URL="+dsn),
			"bench", "everyday", "--rounds", "1", "--duration", "1s", "--json", "--state-dir", testkit.StateDir(t)))
		require.Zero(t, done.code, done.stderr)
		var report map[string]any
		done.document(t, &report)
		require.Len(t, report["systems"], 4)
		for _, one := range report["systems"].([]any) {
			cost := one.(map[string]any)
			require.Nil(t, cost["postgres_cpu_us_per_event"], "the benchmark has not started the server")
			require.Contains(t, cost["wal_bytes_per_event"], "median")
			require.Contains(t, cost["total_cpu_us_per_event"], "median")
		}
	})
	t.Run("steady", func(t *testing.T) {
		t.Parallel()
		_, dsn := testkit.Database(t)
		report := steady(t, append(kafkaEnvironment(t), "MILLRACE_DATABASE_URL="+dsn), "--workloads", "batch", "--rate", "200", "--duration", "3s")
		for _, name := range []string{
			"events_per_second", "without_upkeep_per_second", "stock_events_per_second", "bytes_per_event", "wal_bytes_per_event", "size_growth",
			"further_consumer_bytes_per_event", "further_consumer_wal_bytes_per_event",
		} {
			require.NotNil(t, report[name], name)
		}
		require.Len(t, report["runs"], 4)
	})
	t.Run("steady with large payloads", func(t *testing.T) {
		t.Parallel()
		_, dsn := testkit.Database(t)
		report := steady(t, append(kafkaEnvironment(t), "MILLRACE_DATABASE_URL="+dsn),
			"--workloads", "single", "--systems", "without-upkeep,watermill", "--rate", "50", "--duration", "4s", "--payload-bytes", "10000")
		require.InDelta(t, 10000, report["payload_bytes"], 0)
		require.Greater(t, report["bytes_per_event"], 9000.0, "PostgreSQL has compressed the payloads")
	})
	t.Run("steady through a restart", func(t *testing.T) {
		t.Parallel()
		// The relay resends events after the restart. They take effect once only if the consumer reads them within the window.
		report := steady(t, kafkaEnvironment(t),
			"--workloads", "single", "--systems", "millrace", "--rate", "100", "--window", "15s", "--duration", "45s", "--disturb")
		require.Nil(t, report["stock_events_per_second"])
		run := report["runs"].([]any)[0].(map[string]any)
		require.NotNil(t, run["postgres_cpu_us_per_event"])
		require.Nil(t, run["kafka_cpu_us_per_event"], "it was given by address")
	})
	t.Run("write", func(t *testing.T) {
		t.Parallel()
		var fields []string
		for _, name := range []string{
			"connections", "events", "seconds", "limit_seconds", "events_per_second", "limit_per_second", "ratio", "unprepared_ratio",
			"p50_ms", "p99_ms", "limit_p50_ms", "limit_p99_ms",
		} {
			fields = append(fields, "runs[]."+name)
		}
		report := benchmark(t, false, append(fields, "runs"), "write", "--events", "500")
		positive(t, report, "events_per_second", "limit_per_second", "ratio", "p50_ms", "p99_ms")
		require.Nil(t, report["cpu_seconds"])
		var connections []any
		for _, one := range report["runs"].([]any) {
			run := one.(map[string]any)
			connections = append(connections, run["connections"])
			positive(t, run, "ratio", "seconds", "limit_seconds")
		}
		require.Equal(t, []any{1.0, 16.0}, connections)
	})
}

func TestBenchRefusesWhatItCanNotMeasure(t *testing.T) {
	t.Parallel()
	for _, args := range [][]string{
		{"relay", "--events", "0"}, {"relay", "--rate", "5"}, {"relay", "--sustained", "10ms"}, {"relay", "--sustained", "-1s"},
		{"relay", "--sustained", "2s", "--rate", "-1"}, {"latency", "--rate", "0"}, {"latency", "--rate", "NaN"}, {"write", "--rate", "1"},
		{"consume", "--keys", "0"}, {"reconcile", "--rate", "0"}, {"reconcile", "--events", "0"}, {"retention", "--rows", "0"},
		{"retention", "--rounds", "0"}, {"retention", "--rounds", "11"}, {"retention", "--baseline", "10ms"}, {"retention", "--rate", "NaN"},
		{"everyday", "--rounds", "0"}, {"everyday", "--duration", "0s"}, {"everyday", "--rate", "0"}, {"everyday", "--systems", "application"},
		{"steady", "--window", "10ms"}, {"steady", "--duration", "5s"}, {"steady", "--rate", "-1"}, {"steady", "--workloads", "batch,batch"},
		{"steady", "--systems", "other"}, {"steady", "--upkeep-processes", "2"}, {"steady", "--disturb", "--systems", "watermill"},
		{"steady", "--payload-bytes", "99"}, {"steady", "--payload-bytes", "0"}, {"relay", "--payload-bytes", "100001"},
	} {
		done := run(t, command(t, millrace, nil, append([]string{"bench"}, append(args, "--state-dir", t.TempDir())...)...))
		require.Equal(t, 2, done.code, "%v: %s", args, done.stderr)
	}
}
