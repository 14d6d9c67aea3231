//go:build gate

package cli_test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// A loader that dies at any moment and is started again on the same file.
func TestPublishKilledAtAnyMomentWritesEachEventOnce(t *testing.T) {
	t.Parallel()
	const lines, kills = 3000, 8
	db, dsn := testkit.MigratedDatabase(t)
	var content strings.Builder
	for n := range lines {
		fmt.Fprintf(&content, "{\"event_type\":\"x\",\"payload\":{\"n\":%d}}\n", n)
	}
	file := savedFile(t, content.String())
	publish := []string{"publish", "--topic", "orders", "--import", "march", "--from", file, "--batch", "20", "--json"}
	environment := []string{"MILLRACE_DATABASE_URL=" + dsn}
	rows := func() int {
		return testkit.Scan[int](t, db, "select count(*) from millrace.outbox")
	}

	inTheMiddle := 0
	for range kills {
		cmd := command(t, millrace, environment, publish...)
		require.NoError(t, cmd.Start())
		before := rows()
		if before < lines {
			// Wait until the loader has written rows, so that the kill interrupts its work.
			require.Eventually(t, func() bool { return rows() > before }, time.Minute, time.Millisecond)
		}
		<-time.After(time.Duration(rand.IntN(40)) * time.Millisecond)
		require.NoError(t, cmd.Process.Kill())
		_ = cmd.Wait()
		if n := rows(); n > 0 && n < lines {
			inTheMiddle++
		}
	}
	require.Positive(t, inTheMiddle, "no kill hit it at work")
	last := run(t, command(t, millrace, environment, publish...))
	require.Zero(t, last.code, last.stderr)
	var report published
	last.document(t, &report)
	require.Equal(t, lines, report.Read)
	require.Equal(t, lines, report.Written+report.Duplicates)
	require.Equal(testkit.Promise(t), lines, rows())
	var distinct int
	require.NoError(t, db.QueryRowContext(t.Context(),
		"select count(distinct convert_from(payload, 'UTF8')) from millrace.outbox").Scan(&distinct))
	require.Equal(testkit.Promise(t), lines, distinct)
}

type published struct {
	Read, Written, Duplicates, Skipped int
}

func TestPublishKeepsThePayloadsBytes(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	payloads := []string{`{"b": 1,  "a":2 }`, `12345678901234567890.10`, `"<ü\u00fc>"`, `[ ]`, `false`, `""`}
	var content strings.Builder
	for n, payload := range payloads {
		fmt.Fprintf(&content, "{\"event_id\":\"%d\",\"payload\":%s}\n", n, payload)
	}
	content.WriteString(`{"event_id":"tombstone","payload":null}`)
	cmd := command(t, millrace, []string{"MILLRACE_DATABASE_URL=" + dsn}, "publish", "--topic", "orders")
	cmd.Stdin = strings.NewReader(content.String())
	done := run(t, cmd)
	require.Zero(t, done.code, done.stderr)
	for n, payload := range payloads {
		got := testkit.Scan[[]byte](t, db, "select payload from millrace.outbox where event_id = $1", fmt.Sprint(n))
		require.Equal(t, payload, string(got))
		require.True(t, json.Valid(got))
	}
	tombstone := testkit.Scan[[]byte](t, db, "select payload from millrace.outbox where event_id = 'tombstone'")
	require.Nil(t, tombstone)
}

// stored describes the events of the outbox with their bytes.
const stored = `select string_agg(concat_ws(' ', case when event_id like 'e-%' then event_id end, aggregate_id, quote_nullable(partition_key),
	quote_nullable(encode(payload, 'escape')), metadata ->> 'h'), '|' order by position) from millrace.outbox`

func TestPublishReadsWhatConsumeWrote(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	topic := testkit.Topic(t, 1)
	var headers []kgo.RecordHeader
	for name, value := range map[string]string{
		"event_id": "e-1", "_watermill_message_uuid": "e-1", "aggregate_type": "order", "aggregate_id": "7", "aggregate_version": "1", "h": "v",
	} {
		headers = append(headers, kgo.RecordHeader{Key: name, Value: []byte(value)})
	}
	testkit.Produce(t,
		&kgo.Record{Topic: topic, Key: []byte("k"), Value: []byte(`{ "n": 1 }`), Headers: headers},
		&kgo.Record{Topic: topic, Value: []byte("{no JSON")}, &kgo.Record{Topic: topic, Key: []byte{}},
		&kgo.Record{Topic: topic, Value: []byte("null")}, &kgo.Record{Topic: topic, Value: []byte{}},
		&kgo.Record{Topic: topic, Key: []byte{0xff}, Value: []byte("1")},
	)
	file := filepath.Join(t.TempDir(), "records")
	consumed := run(t, command(t, millrace, kafkaEnvironment(t), "consume", "--topic", topic, "--max", "6")).stdout
	require.NoError(t, os.WriteFile(file, []byte(consumed), 0o600))

	for range 2 {
		require.Contains(t, operate(t, dsn)(4, "publish", "--topic", "copy", "--import", "march", "--from", file, "--batch", "1").stderr, "line 6: key is not text")
		require.Equal(t, `e-1 7 'k' '{ "n": 1 }' v|NULL '{no JSON'|'' NULL|NULL 'null'|NULL ''`, testkit.Scan[string](t, db, stored))
	}

	db, dsn = testkit.MigratedDatabase(t)
	edited, _, _ := strings.Cut(strings.Replace(consumed, `{"n":1}`, `{"n":2}`, 1), "\n")
	require.NoError(t, os.WriteFile(file, []byte(edited), 0o600))
	operate(t, dsn)(0, "publish", "--topic", "copy", "--from", file)
	require.Equal(t, `e-1 7 'k' '{"n":2}' v`, testkit.Scan[string](t, db, stored))
}

func TestPublishReadsExportedDeadLettersUnlessTheyAreErased(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	deadLetter(t, db, "billing", "e-1")
	deadLetter(t, db, "shipping", "e-1")
	do, file := operate(t, dsn), filepath.Join(t.TempDir(), "export")
	require.NoError(t, os.WriteFile(file, []byte(do(0, "dlq", "export").stdout), 0o600))
	do(0, "publish", "--topic", "orders", "--from", file, "--yes")
	require.Equal(t, `e-1 'k' '{"n":1}'`, testkit.Scan[string](t, db, stored))

	do(0, "erase", "--event", "e-1", "--discard", "--reason", "a request")
	require.NoError(t, os.WriteFile(file, []byte(do(0, "dlq", "show", "e-1", "--consumer", "billing", "--json").stdout), 0o600))
	require.Contains(t, do(1, "publish", "--topic", "orders", "--from", file).stderr, "this line has no content")
	do(0, "retention", "forget", "shipping", "--reason", "retired", "--yes")
}
