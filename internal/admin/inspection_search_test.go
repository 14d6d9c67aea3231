package admin_test

import (
	"database/sql"
	"encoding/hex"
	"strings"
	"testing"
	"time"

	"github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/erasure"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/inspection"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func payloadsWith(db *sql.DB, text string) inspection.Query {
	return inspection.Query{DB: db, Schema: "millrace", Text: text, Limit: 100, Timeout: time.Hour}
}

// findAll continues a search to its end.
func findAll(t *testing.T, search inspection.Query) (ids []string) {
	t.Helper()
	for {
		found, err := search.Find(t.Context())
		require.NoError(t, err)
		require.LessOrEqual(t, len(found.Events), search.Limit)
		for _, e := range found.Events {
			ids = append(ids, e.ID)
		}
		if found.Next == "" {
			return ids
		}
		require.NotEqual(t, search.From, found.Next)
		search.From = found.Next
	}
}

func TestPayloadsMatchByteByByte(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	payloads := map[string]string{
		"percent": "100%", "underscore": "a_b", "plain": "aXb 1000 grüße", "quotes": `it's "so" \`, "umlaut": "Grüße", "protobuf": "\x0a\x064711-a\x10\x00\xff",
	}
	for id, payload := range payloads {
		testkit.Exec(t, db, "insert into millrace.outbox (event_id, topic, payload) values ($1, 'orders', $2)", id, []byte(payload))
	}
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, payload) values ('tombstone', 'orders', null), ('long', 'orders', (repeat('x', 1e6::integer) || 'end')::bytea)`)
	for _, driver := range []string{"postgres", "pgx"} {
		db := testkit.Open(t, driver, dsn)
		for text, want := range map[string]string{
			"%": "percent", "a_b": "underscore", `'s "so" \`: "quotes", "Grü": "umlaut", "4711-a": "protobuf", "\x00\xff": "protobuf", "xend": "long",
		} {
			require.Equal(t, []string{want}, findAll(t, payloadsWith(db, text)), "%s: %q", driver, text)
		}
	}
}

func TestAContinuedSearchFindsEachEventOnce(t *testing.T) {
	t.Parallel()
	testkit.AsInReadme(t)
	db := testkit.Migrated(t)
	testkit.Exec(t, db, `insert into millrace.outbox (position, event_id, topic, payload, created_at) overriding system value
		select n * 7, 'own-' || n, 'orders', case when n % 1000 = 1 then 'order 4711' else 'other' end::bytea, now() - (4000 - n) * interval '1 min'
		  from generate_series(1, 4000) n;
		insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, payload, due_at, key_hash, sequence, updated_at)
		select 'billing', state || '-' || n, state, 'payments', '', '{}', case when n in (1, 2, 1100) then 'order 4711' else 'other' end::bytea,
		       case state when 'parked' then now() end, case state when 'blocked' then sha256('') end, n, now()
		  from unnest('{dead,parked,blocked}'::text[]) state, generate_series(1, 1100) n;
		insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, payload) values ('billing', 'own-1001', 'dead', 'orders', '', '{}', 'order 4711')`)
	own := []string{"own-3001", "own-2001", "own-1001", "own-1"}
	all := append(strings.Fields("blocked-1 blocked-2 blocked-1100 parked-1 parked-2 parked-1100 dead-1 dead-2 dead-1100"), own...)

	whole := payloadsWith(db, "4711")
	single, hurried := whole, whole
	single.Limit, hurried.Timeout = 1, time.Nanosecond
	for _, search := range []inspection.Query{whole, single, hurried} {
		found := findAll(t, search)
		require.ElementsMatch(t, all, found)
		require.Equal(t, own, found[len(found)-len(own):])
	}

	single.Filter.Topic = "orders"
	found, err := single.Find(t.Context())
	require.NoError(t, err)
	require.Equal(t, "own-3001", found.Events[0].ID)
	require.Equal(t, time.Minute, found.Events[0].At.Sub(*found.Reached), "it has come to the event before")
	whole.Filter = inspection.Filter{Since: time.Now().Add(-2500 * time.Minute), Until: time.Now().Add(-1500 * time.Minute)}
	require.Equal(t, []string{"own-2001"}, findAll(t, whole))

	for _, whole.From = range []string{"-1", "x", "eyJwIjo5fQ", "i!", "iAA"} { // the last has a NUL byte as an id
		_, err := whole.Find(t.Context())
		require.ErrorIs(t, err, inspection.ErrPlace, whole.From)
	}
}

func TestAContinuedSearchFindsEachFailedEventOnceWhileTheyChange(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	testkit.Exec(t, db, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, payload, key_hash, sequence)
		select consumer, 'e-' || n, 'dead', 'payments', '', '{}', 'order 4711', sha256(''), n from unnest('{billing,mail}'::text[]) consumer, generate_series(1, 9) n`)
	search := payloadsWith(db, "4711")
	search.Limit = 2
	var ids []string
	for step := 0; step == 0 || search.From != ""; step++ {
		found, err := search.Find(t.Context())
		require.NoError(t, err)
		for _, e := range found.Events {
			ids = append(ids, e.ID)
		}
		search.From = found.Next
		state := []string{"parked", "blocked", "dead"}[step%3] // as after a replay, a retry or another failure
		testkit.Exec(t, db, "update millrace.inbox set state = $1::text, due_at = case $1::text when 'parked' then now() end, updated_at = now()", state)
	}
	require.ElementsMatch(t, strings.Fields("e-1 e-2 e-3 e-4 e-5 e-6 e-7 e-8 e-9"), ids)
}

func TestASearchRevealsNoHiddenPayload(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, payload) values ('own', 'orders', 'Ann'), ('kept', 'orders', 'Ann');
		insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, payload) values ('billing', 'foreign', 'dead', 'payments', '', '{}', 'Ann')`)
	for _, purpose := range []migrations.Purpose{migrations.Peer, migrations.Writer, migrations.Consumer, migrations.Reconcile} {
		search := payloadsWith(testkit.Open(t, "postgres", testkit.As(t, dsn, purpose)), "Ann")
		search.From = "100" // in the outbox
		_, err := search.Find(t.Context())
		require.ErrorIs(t, err, inspection.ErrPayloadsHidden, purpose)
		_, err = search.Among(t.Context(), nil)
		require.ErrorIs(t, err, inspection.ErrPayloadsHidden, purpose)
	}

	search, ids := payloadsWith(testkit.Open(t, "postgres", testkit.As(t, dsn, migrations.Operator)), "Ann"), []string{"own", "kept", "foreign"}
	finds := func(want ...string) {
		t.Helper()
		require.ElementsMatch(t, want, findAll(t, search))
		among, err := search.Among(t.Context(), ids)
		require.NoError(t, err)
		require.ElementsMatch(t, want, among)
	}
	finds(ids...)
	_, err := erasure.Erase(t.Context(), db, erasure.Request{EventIDs: []string{"own", "foreign"}, Discard: true}, inbox.By{Actor: "bob", Reason: "request"})
	require.NoError(t, err)
	finds("kept")
}

// PostgreSQL logs a slow statement with its parameters. Here it logs all statements, and sends its log to the client.
func TestNoStatementThatCanBeSlowHasTheText(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, payload) values ('e', 'orders', 'Ann Example')`)
	connector, err := pq.NewConnector(dsn)
	require.NoError(t, err)
	var told []string
	logged := sql.OpenDB(pq.ConnectorWithNoticeHandler(connector, func(line *pq.Error) {
		if all := line.Message + line.Detail; strings.Contains(all, "Example") || strings.Contains(all, hex.EncodeToString([]byte("Example"))) {
			told = append(told, line.Message)
		}
	}))
	defer logged.Close()
	logged.SetMaxOpenConns(1)
	testkit.Exec(t, logged, "set client_min_messages = log; set log_statement = 'all'")
	require.Equal(t, []string{"e"}, findAll(t, payloadsWith(logged, "Example")))
	require.NotEmpty(t, told)
	for _, statement := range told {
		require.NotContains(t, statement, `"millrace".`, "the statement reads a table")
	}
	require.Empty(t, testkit.Scan[string](t, logged, "select current_setting('millrace.contains')"), "the pool's next user sees no text")
}
