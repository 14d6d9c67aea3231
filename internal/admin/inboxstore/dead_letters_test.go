package inboxstore_test

import (
	"bufio"
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/admin/inboxstore"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestReplayIsForDeadLettersAlone(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	require.ErrorIs(t, store.Replay(t.Context(), "projection", "e-1", operator), inbox.ErrNotFound)
	require.ErrorIs(t, store.Replay(t.Context(), "projection", "\x00", operator), inbox.ErrNotFound)
	_, err := store.Once(t.Context(), paid("e-1"), inbox.Limits{}, func(context.Context, *sql.Tx) error { return nil })
	require.NoError(t, err)
	require.ErrorIs(t, store.Replay(t.Context(), "projection", "e-1", operator), inbox.ErrNotDead)
	deadLetter(t, store, paid("e-2"))
	err = store.Replay(t.Context(), "projection", "e-2", inbox.By{})
	require.ErrorContains(t, err, "Actor")
	require.ErrorContains(t, err, "Reason")

	var wins sync.Map
	var replays sync.WaitGroup
	for i := range 8 {
		replays.Go(func() { wins.Store(i, store.Replay(context.Background(), "projection", "e-2", operator)) })
	}
	replays.Wait()
	won := 0
	wins.Range(func(_, err any) bool {
		if err == nil {
			won++
		} else {
			require.ErrorIs(t, err.(error), inbox.ErrNotDead)
		}
		return true
	})
	require.Equal(t, 1, won)
	require.Equal(t, 1, testkit.Scan[int](t, db, "select count(*) from millrace.audit where detail->>'event_id' = 'e-2'"))
	d, err := store.Show(t.Context(), "projection", "e-2")
	require.NoError(t, err)
	require.Equal(t, "parked", d.State)
	require.NotNil(t, d.DueAt)
}

func TestListPagesThroughEveryDeadLetterOnce(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, name string) {
		migrated, dsn := testkit.MigratedDatabase(t)
		store, err := inboxstore.NewStore(testkit.Open(t, name, dsn), inboxstore.Config{})
		require.NoError(t, err)
		for i := range 7 {
			deadLetter(t, store, paid(fmt.Sprintf("e-%d", i)))
		}
		other := paid("e-0")
		other.Consumer, other.Delivery.Topic = "mailer", "mails"
		deadLetter(t, store, other)
		testkit.Exec(t, migrated, "update millrace.inbox set updated_at = now() where event_id < 'e-4'") // ties

		seen := map[string]int{}
		filter := admintype.Filter{Limit: 3}
		for {
			page, err := store.List(t.Context(), filter)
			require.NoError(t, err)
			if len(page) == 0 {
				break
			}
			for _, d := range page {
				seen[d.Consumer+d.EventID]++
				require.Nil(t, d.Payload)
				require.EqualValues(t, len("body of e-0"), d.PayloadBytes)
				require.Equal(t, "last", d.LastError)
			}
			filter.After = page[len(page)-1].Cursor()
		}
		require.Len(t, seen, 8)
		for id, n := range seen {
			require.Equal(t, 1, n, id)
		}
		for want, filter := range map[int]admintype.Filter{
			7: {Consumer: "projection"}, 1: {Topic: "mails"}, 2: {EventID: "e-0"}, 8: {ErrorClass: inbox.ClassTransient}, 0: {ErrorClass: "x"},
		} {
			page, err := store.List(t.Context(), filter)
			require.NoError(t, err)
			require.Len(t, page, want)
		}
	})
	store, _ := newStore(t)
	_, err := store.List(t.Context(), admintype.Filter{Limit: admintype.MaxPage + 1})
	require.ErrorContains(t, err, "Limit")
	_, err = store.List(t.Context(), admintype.Filter{Consumer: "\x00"})
	require.ErrorContains(t, err, "Consumer has a NUL byte or invalid UTF-8")
}

func TestErrorsThatDifferInTheirDataHaveOneFingerprint(t *testing.T) {
	for _, alike := range [][]string{
		{`order 4711: no such customer`, `order 9: no such customer`},
		{`column "a" is unknown`, `column "b and \"c\"" is unknown`, `column "" is unknown`},
		{`key 'x' twice`, `key 'yz' twice`},
		{
			`event 0190b5a0-7e6f-7c3e-8d51-0123456789ab is late`, `event 0190B5A0-7E6F-7C3E-8D51-ABCDEFABCDEF is late`,
		},
		{`hash deadbeefcafe differs`, `hash 0123456789abcdef0123 differs`, `hash 0xff differs`},
		{`at 2026-01-02T03:04:05Z: timeout after 1.5s`, `at 2025-11-12T13:14:15Z: timeout after 30.25s`},
	} {
		for _, text := range alike[1:] {
			require.Equal(t, inbox.Fingerprint("transient", alike[0]), inbox.Fingerprint("transient", text), text)
		}
	}
	different := map[string]bool{}
	for _, text := range []string{"", "no such customer", "no such currency", "no such customer: added", "facade"} {
		different[inbox.Fingerprint("transient", text)] = true
		different[inbox.Fingerprint("permanent", text)] = true
	}
	require.Len(t, different, 10)
}

func TestNoDataReachesAFingerprint(t *testing.T) {
	digits := regexp.MustCompile(`[0-9]`)
	rapid.Check(t, func(t *rapid.T) {
		class, text := rapid.String().Draw(t, "class"), rapid.String().Draw(t, "text")
		n := rapid.StringMatching(`[0-9]`).Draw(t, "digit")
		if strings.ContainsAny(text, "xX") {
			return // other digits may make or unmake the 0x of a hexadecimal number
		}
		if inbox.Fingerprint(class, text) != inbox.Fingerprint(class, digits.ReplaceAllString(text, n)) {
			t.Fatalf("other digits in %q make another fingerprint", text)
		}
	})
}

func FuzzFingerprint(f *testing.F) {
	f.Add("transient", `order 1: "x" 'y'`)
	f.Add("", "\xff\x00")
	f.Fuzz(func(t *testing.T, class, text string) {
		fingerprint := inbox.Fingerprint(class, text)
		require.Regexp(t, `^[0-9a-f]{16}$`, fingerprint)
		require.Equal(t, fingerprint, inbox.Fingerprint(class, text))
		if !strings.ContainsAny(text, "\"'`\\") { // else what is quoted may begin or end elsewhere
			require.Equal(t, inbox.Fingerprint(class, text+` "`+text+`"`), inbox.Fingerprint(class, text+` ""`))
		}
	})
}

// seen puts a suppressed delivery on record.
func seen(t *testing.T, db *sql.DB, consumer, id, kind string) {
	t.Helper()
	testkit.Exec(t, db, "insert into millrace.inbox_duplicate (consumer, event_id, kind, topic, kafka_partition, kafka_offset) values ($1, $2, $3, 'orders', 1, 9)", consumer, id, kind)
}

func done(t *testing.T, store *inboxstore.Store, id string) {
	t.Helper()
	_, err := store.Once(t.Context(), paid(id), inbox.Limits{}, func(context.Context, *sql.Tx) error { return nil })
	require.NoError(t, err)
}

func TestStatsCountRowsAndSuppressedDeliveries(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	stats, err := store.Stats(t.Context())
	require.NoError(t, err)
	require.Equal(t, inboxstore.Stats{Consumers: []inboxstore.ConsumerStats{}}, stats)
	done(t, store, "e-1")
	deadLetter(t, store, paid("e-2"))
	deadLetter(t, store, paid("e-3"))
	seen(t, db, "projection", "e-1", "duplicate")
	seen(t, db, "projection", "e-1", "duplicate")
	seen(t, db, "gone", "e-1", "mismatch")
	stats, err = store.Stats(t.Context())
	require.NoError(t, err)
	require.Equal(t, []int64{3, 2, 1}, []int64{stats.Rows, stats.Suppressed, stats.Mismatches})
	require.NotNil(t, stats.Oldest)
	require.Equal(t, map[string]int64{"done": 1, "dead": 2}, stats.Consumers[0].Rows)
	require.EqualValues(t, 2, stats.Consumers[0].Suppressed)
	require.EqualValues(t, 1, stats.Consumers[1].Mismatches)
	traced, err := store.Trace(t.Context(), "e-1")
	require.NoError(t, err)
	duplicates := traced.Duplicates
	require.Len(t, duplicates, 3)
	require.Equal(t, "mismatch", duplicates[2].Kind)
	require.EqualValues(t, 9, *duplicates[2].Offset)
	for _, id := range []string{"e-9", "\x00"} {
		trace, err := store.Trace(t.Context(), id)
		require.NoError(t, err)
		require.Empty(t, trace.Rows)
	}
}

func TestAnExportedEventIsWhole(t *testing.T) {
	t.Parallel()
	store, _ := newStore(t)
	for i := range 205 { // more than two pages
		deadLetter(t, store, paid(fmt.Sprintf("e-%03d", i)))
	}
	e := paid("binary")
	e.Payload, e.Delivery.Key, e.Headers = []byte{0xff, 0}, []byte{0xfe}, map[string]string{event.IDKey: "binary", "b": "\xff"}
	deadLetter(t, store, e)
	tombstone := paid("tombstone")
	tombstone.Payload = nil
	deadLetter(t, store, tombstone)

	var out bytes.Buffer
	written, err := store.Export(t.Context(), admintype.Filter{Limit: 1}, &out)
	require.NoError(t, err)
	require.Equal(t, 207, written)
	lines := bufio.NewScanner(&out)
	last := map[string]any{}
	var ids []string
	for lines.Scan() {
		line := map[string]any{}
		require.NoError(t, json.Unmarshal(lines.Bytes(), &line))
		id := line["event_id"].(string)
		ids, last = append(ids, id), line
		if id == "binary" {
			require.Equal(t, []any{"/wA=", "/g==", map[string]any{"base64": "/w=="}},
				[]any{line["payload_base64"], line["key_base64"], line["headers"].(map[string]any)["b"]})
		}
	}
	require.Len(t, ids, 207)
	require.Equal(t, "e-000", ids[0])
	require.Equal(t, []any{"tombstone", nil, "first", "last", "transient"},
		[]any{last["event_id"], last["payload_base64"], last["first_error"], last["last_error"], last["error_class"]})
}
