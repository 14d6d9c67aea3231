package tables

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/stored"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox/internal/engine"
)

// A second statement fetches events that exceed their share of memory. They keep their order and their exact bytes.
func TestLargeEventsKeepTheirPlacesAmongSmallOnes(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, partition_key, payload, metadata)
		select 'event-' || n, 'orders', 'key', case when n % 7 > 0 then decode(repeat(md5(n::text), case n % 3 when 0 then 5000 else 1 end), 'hex') end,
		       case n % 5 when 0 then jsonb_build_object('k', (select string_agg(md5(n || '-' || k), '') from generate_series(1, 1500) k)) else '{}' end
		  from generate_series(1, 60) n`)
	shards := map[int16]*engine.Shard{}
	for n := range int16(64) {
		shards[n] = shardAt(n, 0)
	}
	reader := NewReader(db, nil, postgres.DefaultSchema, testkit.Scan[string](t, db, `select millrace.anchor()`))
	read := func(bytes int64) engine.ReadResult {
		p := plan(shards, 100)
		p.MaxBytes = bytes
		res, err := reader.read(t.Context(), p)
		require.NoError(t, err)
		return res
	}
	res := read(4 << 20)
	require.False(t, res.Cut)
	require.Len(t, res.Items, 60)
	for n, i := range res.Items {
		require.Equal(t, fmt.Sprint("event-", n+1), i.EventID)
		var payload, metadata []byte
		require.NoError(t, db.QueryRowContext(t.Context(), `select payload, nullif(metadata, '{}') from millrace.outbox where event_id = $1`, i.EventID).Scan(&payload, &metadata))
		require.Equal(t, payload, i.Payload, i.EventID)
		require.Equal(t, string(metadata), string(i.Metadata), i.EventID)
	}

	// If not all events fit, the last events wait.
	res = read(300_000)
	require.True(t, res.Cut)
	var bytes int64
	for n, i := range res.Items {
		require.Equal(t, fmt.Sprint("event-", n+1), i.EventID)
		require.Less(t, bytes, int64(300_000))
		bytes += i.Size
	}
	require.Len(t, read(1).Items, 1, "one event always goes")
}

// A driver receives all rows that the server sends, even unwanted rows. So a read only names large events, whether new
// or late.
func TestAReadIsNotSentMoreThanThereIsRoomFor(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, payload)
		select 'event-' || n, 'orders', decode(repeat(md5(n::text), 5000), 'hex') from generate_series(1, 20) n`)
	for name, position := range map[string]int64{"new": 0, "late": 1000} {
		shards := map[int16]*engine.Shard{}
		for n := range int16(64) {
			shards[n] = shardAt(n, position)
		}
		p := plan(shards, 100)
		p.MaxBytes = 300_000
		reader := NewReader(db, nil, postgres.DefaultSchema, testkit.Scan[string](t, db, `select millrace.anchor()`))
		res, err := reader.read(t.Context(), p)
		require.NoError(t, err)
		require.Len(t, res.Items, 4, name)
		reader.large = `select json_build_object('anchor', millrace.anchor())::text, null::bytea where $1::smallint[] is not null and $2::bigint[] is not null`
		_, err = reader.read(t.Context(), p)
		require.ErrorContains(t, err, "4 of 4 large events are gone", name)
	}
}

func TestLargeEventsThatAreGoneFailTheRead(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	insertEvents(t, db, 1)
	r := NewReader(db, nil, postgres.DefaultSchema, testkit.Scan[string](t, db, `select millrace.anchor()`))
	gone := &engine.Item{Position: 1000}
	require.ErrorContains(t, r.readLarge(t.Context(), []*engine.Item{gone}), "gone")
	r.anchor = "another"
	require.ErrorIs(t, r.readLarge(t.Context(), []*engine.Item{gone}), ErrAnchor)
}

// All shards share one sequence of positions. So the gap between two events of a shard can have any size.
func TestAGapInPositionsEndsNoReadingWhileATopicIsHeld(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, partition_key) values ('before', 'orders', 'key')`)
	testkit.Exec(t, db, `select setval('millrace.outbox_position_seq', $1)`, int64(1)<<40)
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, partition_key) values ('held', 'refunds', 'key'), ('behind', 'orders', 'key')`)
	shards := claimAll(t, enterRelay(t, db))
	n := testkit.Scan[int16](t, db, `select min(shard) from millrace.outbox`)
	e := testEngine()
	adopt(e, shards[n].Token, shards[n].Main.Read, 0)
	version := testkit.Scan[int64](t, db, `select version from millrace.outbox_control`)
	e.Obey(engine.Control{Version: version, Topics: map[string]bool{"refunds": true}}, someTime)
	reader := NewReader(db, nil, postgres.DefaultSchema, testkit.Scan[string](t, db, `select millrace.anchor()`))
	var sent []string
	for range 10 {
		p, ok := e.PlanRead()
		require.True(t, ok)
		res, err := reader.read(t.Context(), p)
		require.NoError(t, err)
		e.Take(p, res)
		for b := e.NextBatch(someTime); b != nil; b = e.NextBatch(someTime) {
			sent = append(sent, ids(b.Items)...)
			end(e, b, make([]error, b.Len())...)
		}
	}
	require.Equal(testkit.Promise(t), []string{"before", "behind"}, sent)
}

func TestASweepJumpsOverAGap(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, partition_key) values ('before', 'orders', 'key');
		select setval('millrace.outbox_position_seq', 1::bigint << 40);
		insert into millrace.outbox (event_id, topic, partition_key) values ('behind', 'orders', 'key')`)
	var passed engine.LaneFrontier
	passed.Shard, passed.Position = testkit.Scan[int16](t, db, `select min(shard) from millrace.outbox`), 1<<41
	passed.Snapshot = testkit.Scan[string](t, db, `select pg_current_snapshot()::text`)
	sweeper := NewSweeper(db, postgres.DefaultSchema, time.Hour)
	var found []string
	for range 3 {
		items, err := sweeper.Sweep(t.Context(), []engine.LaneFrontier{passed}, false, engine.Room{Rows: 10, Bytes: 1 << 20})
		require.NoError(t, err)
		found = append(found, ids(items)...)
	}
	require.Equal(t, []string{"before", "behind"}, found)
}

// A failure of the direct connection causes a delay but loses no event.
func TestReadsGoThroughThePoolWhenTheDirectConnectionFails(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	insertEvents(t, db, 10)
	anchor := testkit.Scan[string](t, db, `select millrace.anchor()`)
	shards := claimAll(t, enterRelay(t, db))
	other := testkit.Migrated(t) // a server, or a database, that is not the one
	wrong := testkit.Scan[string](t, other, `select current_database()`)
	for name, address := range map[string]string{
		"nobody there": "postgres://u@127.0.0.1:1/d?sslmode=disable", "another database": strings.Replace(dsn, testkit.Scan[string](t, db, `select current_database()`), wrong, 1), "all well": dsn,
	} {
		t.Run(name, func(t *testing.T) {
			if name == "another database" {
				promote(t, other)
			}
			own := NewDirect(address, nil)
			defer own.Close()
			reader := NewReader(db, own, postgres.DefaultSchema, anchor)
			for range 2 {
				res, err := reader.read(t.Context(), plan(shards, 10))
				require.NoError(t, err)
				require.Len(t, res.Items, 10)
			}
			require.Equal(t, name != "all well", !own.again.IsZero(), "left alone")
		})
	}
}

func TestTheDirectConnectionClosesWhileTheServerIsSilent(t *testing.T) {
	t.Parallel()
	proxy, dsn := testkit.NewProxy(t, testkit.DSN(t))
	own := NewDirect(dsn, nil)
	_, err := own.statement(t.Context(), "select 1") //nolint:sqlclosecheck // Close does it
	require.NoError(t, err)
	proxy.Silence()
	require.Eventually(t, func() bool {
		own.Close()
		return true
	}, time.Minute, time.Millisecond)
}

// A read returns exactly the written values, and distinguishes null from empty.
func TestEventComesBackFromItsRecordToTheByte(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, kind, aggregate_type, aggregate_id, aggregate_version, event_type, event_version, tenant, partition_key, payload, metadata, created_at)
		values ('full', 'orders', 'command', 'order', 'ключ', 9007199254740993, 'order.paid', 7, 'acme', '', '\x00ff', '{"a": "\u00e9", "b": null}', '2026-01-02 03:04:05.000006Z'),
		       ('bare', 'orders', 'fact', null, null, null, '', 1, null, null, null, '{}', now()), ('empty', 'orders', 'fact', null, null, null, '', 1, 'acme', 'k', '', '{}', now())`)
	for _, driver := range []string{"postgres", "pgx"} {
		db := testkit.Open(t, driver, dsn)
		read := func(id string) *engine.Item {
			raw := testkit.Scan[[]byte](t, db, loadSQL(`select record_send(row({{event}})) from {{schema}}.outbox where event_id = $1`, postgres.DefaultSchema), id)
			r, err := stored.ReadWire(raw)
			require.NoError(t, err)
			i := itemOf(&r)
			require.NoError(t, r.End())
			return i
		}
		i := read("full")
		require.Equal(t, testkit.Scan[int64](t, db, `select position from millrace.outbox where event_id = 'full'`), i.Position)
		require.Equal(t, testkit.Scan[int16](t, db, `select shard from millrace.outbox where event_id = 'full'`), i.Event.Shard)
		i.Event.Shard, i.CreatedAt = 0, i.CreatedAt.UTC()
		require.JSONEq(t, `{"a": "é", "b": null}`, string(i.Metadata))
		want := stored.Event{EventID: "full", Topic: "orders", Kind: "command", AggregateType: "order", AggregateID: "ключ", AggregateVersion: 9007199254740993,
			EventType: "order.paid", EventVersion: 7, Tenant: "acme", Payload: []byte{0, 255}, Metadata: i.Metadata, CreatedAt: time.Date(2026, 1, 2, 3, 4, 5, 6000, time.UTC)}
		want.PartitionKey.Valid = true
		require.Equal(t, want, i.Event)
		i = read("bare")
		require.Nil(t, i.Payload)
		require.Equal(t, "fact 1 ", fmt.Sprint(i.Kind, " ", i.EventVersion, " ", i.Tenant))
		require.False(t, i.PartitionKey.Valid)
		require.Nil(t, i.Metadata)
		i = read("empty")
		require.Equal(t, []byte{}, i.Payload)
		require.Equal(t, "k", i.PartitionKey.String)
		require.Equal(t, "fact 1 acme", fmt.Sprint(i.Kind, " ", i.EventVersion, " ", i.Tenant))
	}
}

// The head of a read comes from the database. Any input is either accepted or refused, and a wrong anchor is never accepted.
func FuzzReadHead(f *testing.F) {
	f.Add(`{"snapshot": "1:1:", "anchor": "here", "version": 1, "claims": [1], "highest": null, "late": 0}`, "here")
	f.Add(`{"snapshot": "1:5:2,3", "anchor": "there", "claims": [1, null], "highest": [7]}`, "here")
	f.Add(`[]`, "")
	f.Fuzz(func(t *testing.T, head, anchor string) {
		var r answer
		if readHead(&r, head, anchor) != nil && (r.Snapshot != "" || r.Claims != nil) {
			t.Fatal("something of what was refused is used")
		}
		_ = r.Visible(0)
	})
}
