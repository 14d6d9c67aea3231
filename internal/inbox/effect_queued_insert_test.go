package inbox_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"encoding/json"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"
	stduuid "uuid"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

const laterSQL = "insert into later (event_id, n) values ($1, $2)"

// newQueueRig adds a table for queued rows. Each row records the statement that wrote it.
func newQueueRig(t *testing.T, driver string, config inbox.BatchConfig) *batchRig {
	t.Helper()
	r := newBatchRig(t, driver, config)
	testkit.Exec(t, r.db, `create table later (position serial, event_id text, n int, xid text default pg_current_xact_id()::text,
		statement timestamptz default statement_timestamp())`)
	return r
}

func (r *batchRig) later() int { return r.count("select count(*) from later") }

func TestQueuedRowsOfABatchAreOneStatementAfterItsHandlers(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		r := newQueueRig(t, driver, inbox.BatchConfig{Size: 5})
		results := r.together(some(5), func(ctx context.Context, tx *sql.Tx, place int) error {
			for n := range 3 {
				if err := event.QueueInsert(ctx, laterSQL, fmt.Sprint(place), n); err != nil {
					return err
				}
			}
			var seen int
			err := tx.QueryRowContext(ctx, "select count(*) from later").Scan(&seen)
			require.Zero(t, seen)
			return err
		})
		for _, done := range results {
			require.Equal(t, result{outcome: inbox.Applied}, done)
		}
		require.Equal(t, 15, r.later())
		require.Equal(t, 1, r.count("select count(distinct statement) from later"))
		require.Equal(t, 1, r.count("select count(distinct xid) from (select xid from later union all select xid from effect) x"))
		require.Equal(t, 15, r.count("select count(*) from later where n = (position - 1) % 3"), "in their order")
	})
}

func TestTheQueuedTextsOfAnEventKeepTheirOrder(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		r := newQueueRig(t, driver, inbox.BatchConfig{Size: 4})
		testkit.Exec(t, r.db, "create table head (id text primary key); create table line (head text references head)")
		results := r.together(some(4), func(ctx context.Context, _ *sql.Tx, place int) error {
			var errs []error
			if place%2 == 0 {
				errs = append(errs, event.QueueInsert(ctx, laterSQL, "before", place))
			}
			errs = append(errs, event.QueueInsert(ctx, "insert into head (id) values ($1)", fmt.Sprint(place)),
				event.QueueInsert(ctx, "insert into line (head) values ($1)", fmt.Sprint(place)),
				event.QueueInsert(ctx, "insert into head (id) values ($1)", fmt.Sprint("second of ", place)),
				event.QueueInsert(ctx, "insert into line (head) values ($1)", fmt.Sprint("second of ", place)))
			return firstOf(errs)
		})
		for _, done := range results {
			require.Equal(t, result{outcome: inbox.Applied}, done)
		}
		require.Equal(t, 8, r.count("select count(*) from line"))
		require.Equal(t, 2, r.later())
		require.Equal(t, 1, r.transactions())
	})
}

func firstOf(errs []error) error {
	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}

func TestARefusedCallFailsItsEventThoughTheHandlerIgnoresIt(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		r := newQueueRig(t, driver, inbox.BatchConfig{Size: 3})
		results := r.together(some(3), func(ctx context.Context, _ *sql.Tx, place int) error {
			if place == 2 {
				_ = event.QueueInsert(ctx, "update later set n = $1", place)
			}
			return event.QueueInsert(ctx, laterSQL, fmt.Sprint(place), place)
		})
		failed := 0
		for _, done := range results {
			if done.err != nil {
				failed++
				require.ErrorContains(t, done.err, "the query is not insert")
			}
		}
		require.Equal(t, 1, failed)
		require.Equal(t, 2, r.later())
		require.Equal(t, 2, r.rows())
	})
}

func TestWhatIsQueuedAfterTheHandlersTimeIsNotInserted(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		r := newQueueRig(t, driver, inbox.BatchConfig{})
		_, err := r.store.Once(t.Context(), paid("e-1"), inbox.Limits{HandlerTimeout: time.Millisecond}, func(ctx context.Context, _ *sql.Tx) error {
			<-ctx.Done()
			return event.QueueInsert(ctx, laterSQL, "a", 1)
		})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Zero(t, r.later())
	})
}

type explosive int

func (explosive) String() string { panic("poison") } // pgx asks for it
// These are more than their text and their bytes.
type (
	sealed string
	level  uint8
)

func (*sealed) MarshalJSON() ([]byte, error) { return []byte(`"***"`), nil }

func (e explosive) pointer() *explosive { return &e }

func TestWhatCannotBeQueuedIsRefusedAtOnce(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, name string) {
		r := newQueueRig(t, name, inbox.BatchConfig{})
		var late context.Context
		_, err := r.store.Once(t.Context(), paid("e-1"), inbox.Limits{}, func(ctx context.Context, _ *sql.Tx) error {
			late = ctx
			for _, query := range []string{
				"insert into later (event_id, n) values ($2, $1)",
				"insert into later (n) values ($1)",
				"insert into later default values",
				"insert into later (event_id, n) values ($1, $2::int)",
				"insert into later (event_id) values (concat($1, $2))",
				"insert into later (event_id, n) select * from (values ($1, $2)) v (id, n) where not exists (select from later where event_id = id)",
				"insert into later (event_id, n) select 'x', 1 union values ($1, $2)",
				"insert into later (event_id, n) (select'x', 1) union all values ($1, $2)",
				"insert into later (event_id, n) values ('x', 1) union all values ($1, $2)",
				"insert into later (event_id, n) table later except values ($1, $2)",
				laterSQL + " on conflict (n) do update set n = (select max(n) from later)",
				"insert into later (event_id, n) select * from my_values ($1, $2)",
				"with head as (insert into later (n) values (0)) insert into later (event_id, n) values ($1, $2)",
				"select enter($1, $2)", "delete from later where n in ($1, $2)",
				laterSQL + " on conflict do update set n = $2", laterSQL + " on conflict do nothing; delete from later", laterSQL + " on",
				laterSQL + ", ($1, $2)", laterSQL + ", ('x', 1)", laterSQL + " limit 1", laterSQL + " returning n", laterSQL + "; delete from later",
			} {
				require.ErrorContains(t, event.QueueInsert(ctx, query, "a", 1), "the query is not insert", query)
			}
			require.ErrorContains(t, event.QueueInsert(ctx, "delete from later"), "the query is not insert")
			require.ErrorContains(t, event.QueueInsert(ctx, "insert into later values ("+parameters(65536)+")", make([]any, 65536)...), "the query is not insert")
			var cycle any
			cycle = &cycle
			for _, arg := range []any{
				map[string]any{}, []string{"a"}, struct{ A []int }{}, &[]int{1}, cycle, [16]byte{}, uintptr(1), func() {}, time.Second, explosive(1), explosive(2).pointer(), new(sealed), []level{1},
				pgtype.Timestamp{Time: time.Now(), Valid: true},
			} {
				require.ErrorContains(t, event.QueueInsert(ctx, laterSQL, "a", arg), "$2: a ", "%T", arg)
			}
			return event.QueueInsert(ctx, laterSQL, "a", 1)
		})
		require.ErrorContains(t, err, "the query is not insert", "though the handler has ignored it")
		require.Zero(t, r.later()+r.rows())
		require.ErrorContains(t, event.QueueInsert(late, laterSQL, "b", 1), "the handler has ended")
		_, err = r.store.Once(t.Context(), paid("e-2"), inbox.Limits{}, func(ctx context.Context, _ *sql.Tx) error {
			late = ctx
			return errEffect
		})
		require.ErrorIs(t, err, errEffect)
		require.ErrorContains(t, event.QueueInsert(late, laterSQL, "b", 1), "the handler has ended")
	})
}

func TestAnInsertOfOneRowIsQueuedHoweverItIsWritten(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, name string) {
		r := newQueueRig(t, name, inbox.BatchConfig{})
		queries := []string{
			`INSERT INTO later(event_id,n)VALUES($1,$2)`, "insert into later as l (event_id, n)\nvalues (\n\t$1,\n\t$2\n);\n", `insert into public."later" ("event_id", n) values ( $1 , $2 ) ;`,
			"-- name: Enter :exec\n" + laterSQL + "\non conflict do nothing", "insert into later (event_id, n) overriding system value values ($1, $2)",
		}
		outcome, err := r.store.Once(t.Context(), paid("e-1"), inbox.Limits{}, func(ctx context.Context, _ *sql.Tx) error {
			for n, query := range queries {
				require.NoError(t, event.QueueInsert(ctx, query, fmt.Sprint(n), n), query)
				require.NoError(t, event.QueueInsert(ctx, query, fmt.Sprint(n), n), query)
			}
			return nil
		})
		require.NoError(t, err)
		require.Equal(t, inbox.Applied, outcome)
		require.Equal(t, len(queries), r.count("select count(distinct n) from later where n::text = event_id"))
		require.Equal(t, 2*len(queries), r.later())
	})
}

type (
	text string
	raw  []byte
)

// Queued arguments arrive as ExecContext would have sent them, even if the handler reuses its buffers.
func TestQueuedArgumentsArriveAsTheyWere(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, name string) {
		r := newQueueRig(t, name, inbox.BatchConfig{})
		testkit.Exec(t, r.db, "create table kind (t text, j jsonb, b bytea, i int, f double precision, o boolean, at timestamptz, u uuid)")
		const insert = "insert into kind (t, j, b, i, f, o, at, u) values ($1, $2, $3, $4, $5, $6, $7, $8)"
		at := time.Date(2026, 1, 2, 3, 4, 5, 6000, time.FixedZone("", 3600))
		none, id := (*string)(nil), stduuid.NewV7()
		for i, args := range [][]any{
			{`it's "ü" \n €😀 $1`, []byte(`{"a": "b\n\u0041ü"}`), []byte{0, 1, 255, '\\'}, -5, 1.5e-300, true, at, "b1f2c0de-0000-4000-8000-000000000001"},
			{"", `{"a": "\\x41"}`, []byte{}, uint16(7), math.Inf(-1), false, at.UTC(), "b1f2c0de-0000-4000-8000-000000000001"},
			{(*text)(nil), json.RawMessage(`["ü"]`), json.RawMessage("raw"), new(int), float32(0.1), new(bool), &at, uuid.MustParse("b1f2c0de-0000-4000-8000-000000000001")},
			{text("named"), text("[1]"), raw("named"), int8(1), rune(1), sql.NullBool{}, sql.Null[time.Time]{V: at, Valid: true}, &uuid.NullUUID{}},
			{id, nil, []byte{}, 1, 1.0, true, at, id},
			{&id, nil, []byte{}, 1, 1.0, true, at, &id},
			{none, json.RawMessage(`["ü"]`), []byte(nil), sql.NullInt64{}, math.NaN(), nil, sql.NullTime{}, nil},
		} {
			outcome, err := r.store.Once(t.Context(), paid(fmt.Sprint("e-", i)), inbox.Limits{}, func(ctx context.Context, tx *sql.Tx) error {
				if _, err := tx.ExecContext(ctx, insert, args...); err != nil {
					return err
				}
				for range 2 {
					if err := event.QueueInsert(ctx, insert, args...); err != nil {
						return err
					}
				}
				switch b := args[2].(type) {
				case []byte:
					copy(b, "x")
				case json.RawMessage:
					copy(b, "x")
				case raw:
					copy(b, "x")
				}
				return nil
			})
			require.NoError(t, err)
			require.Equal(t, inbox.Applied, outcome)
			require.Equal(t, 3, r.count("select count(*) from kind"))
			require.Equal(t, 1, r.count("select count(distinct kind::text) from kind"))
			testkit.Exec(t, r.db, "truncate kind")
		}
	})
}

func parameters(count int) string {
	all := make([]string, count)
	for n := range count {
		all[n] = fmt.Sprintf("$%d", n+1)
	}
	return strings.Join(all, ", ")
}

// changing is a mutable value that drivers support, such as a decimal. Its owner changes it after queueing it.
type changing struct{ digits string }

func (c *changing) Value() (driver.Value, error)               { return c.digits, nil }
func (*changing) Decompose([]byte) (byte, bool, []byte, int32) { panic("not the moment") }

func TestAValueIsAskedForWhenItIsQueued(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, name string) {
		r := newQueueRig(t, name, inbox.BatchConfig{})
		outcome, err := r.store.Once(t.Context(), paid("e-1"), inbox.Limits{}, func(ctx context.Context, _ *sql.Tx) error {
			total := &changing{}
			for _, total.digits = range []string{"1", "2", "3"} {
				if err := event.QueueInsert(ctx, "insert into later (event_id) values ($1)", total); err != nil {
					return err
				}
			}
			return nil
		})
		require.NoError(t, err)
		require.Equal(t, inbox.Applied, outcome)
		require.Equal(t, 3, r.count("select count(distinct event_id) from later"))
	})
}

// The queue remembers 256 queries, so some of these share a place.
func TestEachOfManyDistinctQueriesInsertsItsOwnRow(t *testing.T) {
	t.Parallel()
	const queries = 300
	r := newQueueRig(t, "postgres", inbox.BatchConfig{})
	testkit.Exec(t, r.db, "alter table later add query text default current_query()")
	_, err := r.store.Once(t.Context(), paid("e-1"), inbox.Limits{}, func(ctx context.Context, _ *sql.Tx) error {
		var errs []error
		for n := range queries {
			query := fmt.Sprintf("-- query %d.\n%s", n, laterSQL)
			errs = append(errs, event.QueueInsert(ctx, query, "unknown", n), event.QueueInsert(ctx, query, "known", n))
		}
		return firstOf(errs)
	})
	require.NoError(t, err)
	require.Equal(t, 2*queries, r.count("select count(*) from later where starts_with(query, '-- query ' || n || '.')"))
}

func TestAKnownQueryIsRefusedWithAnotherNumberOfArguments(t *testing.T) {
	t.Parallel()
	r := newQueueRig(t, "postgres", inbox.BatchConfig{})
	once := func(id string, args ...any) error {
		_, err := r.store.Once(t.Context(), paid(id), inbox.Limits{}, func(ctx context.Context, _ *sql.Tx) error {
			return event.QueueInsert(ctx, laterSQL, args...)
		})
		return err
	}
	require.NoError(t, once("e-1", "a", 1))
	for _, args := range [][]any{{}, {"b"}, {"b", 2, 3}} {
		require.ErrorContains(t, once("e-2", args...), "another number of arguments", "%v", args)
	}
	require.NoError(t, once("e-2", "b", 2))
	require.Equal(t, 2, r.later())
}
