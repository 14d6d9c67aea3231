//go:build gate

package cli_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestInputOfCommands(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	publish := func(t *testing.T, code int, content string) (report published, said string) {
		args := []string{"publish", "--topic", "t", "--import", "march", "--batch", "1", "--json", "--from", savedFile(t, content)}
		done := operate(t, dsn)(code, args...)
		done.document(t, &report)
		return report, done.stderr
	}
	t.Run("a mended file adds only what is missing", func(t *testing.T) {
		publish(t, 4, "page 1\n"+`{"event_type":"a","payload":{"m":1,"n":2}}`)
		const longer = `{"payload": {"n": 2, "m": 1}, "event_type": "a"}` + "\n" + `{"payload": 3}`
		report, _ := publish(t, 0, longer)
		require.Equal(t, published{Read: 2, Written: 1, Duplicates: 1}, report)
	})
	t.Run("an array is read", func(t *testing.T) {
		report, _ := publish(t, 0, `[{"payload": 4, "event_version": 1.0}, {"payload": 5, "deliver_at": "2030-01-31"}]`)
		require.Equal(t, 2, report.Written)
	})
	t.Run("many refusals are counted", func(t *testing.T) {
		_, said := publish(t, 1, strings.Repeat("bad\n", 500))
		require.Equal(t, 20, strings.Count(said, "not a JSON object"))
		require.Contains(t, said, "480 more")
	})
	t.Run("names that look the same are warned of", func(t *testing.T) {
		var file strings.Builder
		for _, id := range []string{"oRd-12", "oRd-1", "ord-1", "ord-1 ", "ORD-"} {
			fmt.Fprintf(&file, `{"event_id":%q,"aggregate_type":"a","aggregate_id":%[1]q,"aggregate_version":1,"payload":1}`+"\n", id)
		}
		report, said := publish(t, 0, file.String())
		require.Equal(t, 5, report.Written)
		require.Equal(t, 4, strings.Count(said, "warning"), said)
		for _, field := range []string{"event_id", "aggregate_id"} {
			require.Contains(t, said, "line 3: "+field+` "ord-1" differs from the stored "oRd-1"`)
			require.Contains(t, said, "line 4: "+field+` "ord-1 " has outer spaces`)
		}
	})
	t.Run("JSON is corrected with JSON", func(t *testing.T) {
		deadLetter(t, db, "billing", "dead")
		correct := func(code int, content string, flags ...string) string {
			return operate(t, dsn)(code, append([]string{"dlq", "correct", "dead", "--reason", "r", "--payload", savedFile(t, content)}, flags...)...).stderr
		}
		require.Contains(t, correct(2, `{"n":2,}`, "--dry-run"), "not JSON at line 1")
		require.Contains(t, correct(2, ""), "--raw")
		require.Contains(t, correct(1, strings.Repeat("1", 3<<20)), "too large")
		correct(0, "text", "--raw", "--dry-run")
		correct(0, "\xff\xfe[\x002\x00]\x00", "--event-id", "mended")
		require.Equal(t, "[2]", testkit.Scan[string](t, db, "select payload from millrace.inbox where event_id = 'mended'"))
	})
	t.Run("flags are read as typed", func(t *testing.T) {
		do := operate(t, dsn)
		do(0, "dlq", "list", "--since", "2026-12-24", "--State", "DEAD", "-o", "JSON")
		do(0, "outbox", "list", "--older-than", "2 weeks", "--limit", "09")
		require.Contains(t, do(2, "run", "--roles", "Relay, replay").stderr, "MILLRACE_KAFKA_BROKERS")
		require.Contains(t, do(6, "carrier", "switch", "Relay").stderr, "nothing was changed")
		require.NotContains(t, do(2, "bench", "steady", "--systems", "Millrace", "--workloads", "Batch", "--rate", "-1").stderr, "choose among")
		require.Regexp(t, `"1 month".*14d`, do(2, "outbox", "list", "--older-than", "1 month").stderr)
	})
}

func TestInputOfSettings(t *testing.T) {
	t.Parallel()
	show := func(t *testing.T, code int, file string, environment ...string) (map[string]config.Setting, string) {
		done := run(t, command(t, millrace, environment, "config", "show", "--json", "--config", savedFile(t, file)))
		require.Equal(t, code, done.code, done.stderr)
		require.NotContains(t, done.stdout+done.stderr, canary)
		var report struct{ Settings []config.Setting }
		done.document(t, &report)
		settings := map[string]config.Setting{}
		for _, s := range report.Settings {
			settings[s.Key] = s
		}
		return settings, done.stderr
	}
	t.Run("values are read as typed", func(t *testing.T) {
		settings, _ := show(t, 0, "\ufeff---\r\nRelay:\r\n  Batch-Size: 01500\r\n  name: 007\r\n  wake_up: no\r\nretention.outbox: 1 week\r\n---\r\n",
			"MILLRACE_LOG_LEVEL=DEBUG", "millrace_kafka_compression=Zstd", "MILLRACE_KAFKA_MAX_MESSAGE_BYTES=2KiB")
		for key, want := range map[string]any{
			"relay.batch_size": 1500.0, "relay.name": "007", "relay.wake_up": false, "retention.outbox": "168h0m0s",
			"log.level": "debug", "kafka.compression": "zstd", "kafka.max_message_bytes": 2048.0,
		} {
			require.Equal(t, want, settings[key].Value, key)
		}
	})
	for cause, file := range map[string]string{
		"line 2 begins a second YAML document":   "schema: a\n---\nschema: b\n",
		"line 3 repeats the key relay of line 1": "relay:\n  lease: 15s\nrelay:\n  batch_size: 10\n",
		`line 2: "soon" is not valid`:            "relay:\n  lease: soon\n",
		"line 2: found character":                "relay:\n\tlease: 1s\n",
		"more than 262144 bytes":                 strings.Repeat("# padding\n", 30_000),
	} {
		t.Run(cause, func(t *testing.T) {
			_, said := show(t, 2, file)
			require.Contains(t, said, cause)
		})
	}
	t.Run("a password is never shown", func(t *testing.T) {
		for _, start := range []string{"12/", "#", "?", "a@b/", "a/"} {
			_, said := show(t, 2, "", "MILLRACE_DATABASE_URL=postgres://u:"+start+canary+"@127.0.0.1/shop")
			require.Contains(t, said, "/ as %2F")
		}
	})
	t.Run("a default is shown as a default", func(t *testing.T) {
		settings, _ := show(t, 2, "", "MILLRACE_RELAY_LEASE=soon")
		require.Equal(t, "default", settings["relay.lease"].Source)
	})
	t.Run("the sample is complete and changes nothing", func(t *testing.T) {
		sample := run(t, command(t, millrace, []string{"MILLRACE_SCHEMA=other"}, "config", "show", "--defaults")).stdout
		defaults, _ := show(t, 0, "")
		settings, _ := show(t, 0, sample)
		for key, s := range defaults {
			require.Contains(t, sample, key+": ")
			require.Equal(t, s.Value, settings[key].Value, key)
		}
	})
}
