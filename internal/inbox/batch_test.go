package inbox_test

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// batchRig is a Batch whose effects are rows, with the transaction that wrote them.
type batchRig struct {
	t     *testing.T
	db    *sql.DB // not the one that the batch works on
	pool  *sql.DB
	batch *inbox.Batch
	store *inbox.Store
	log   *watermill.CaptureLoggerAdapter

	fallbacks atomic.Int32
}

// newBatchRig makes a batch that departs when it is full, unless config has a Wait.
func newBatchRig(t *testing.T, driver string, config inbox.BatchConfig) *batchRig {
	t.Helper()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, "create table effect (event_id text, xid text default pg_current_xact_id()::text, position serial)")
	r := &batchRig{t: t, db: db, pool: testkit.Open(t, driver, dsn)}
	r.rebuild(inbox.Config{}, config)
	return r
}

// rebuild replaces store, batch and log, as a restart would.
func (r *batchRig) rebuild(store inbox.Config, config inbox.BatchConfig) {
	var err error
	r.log = watermill.NewCaptureLogger()
	store.Logger = r.log
	r.store, err = inbox.NewStore(r.pool, store)
	require.NoError(r.t, err)
	if config.Wait == 0 {
		config.Wait = time.Hour
	}
	config.OnFallback = func(_ inbox.Event, reason error) {
		require.Error(r.t, reason)
		r.fallbacks.Add(1)
	}
	r.batch, err = inbox.NewBatch(r.store, config)
	require.NoError(r.t, err)
}

type result struct {
	outcome  inbox.Outcome
	err      error
	panicked any
	unwound  bool
}

type effect func(ctx context.Context, tx *sql.Tx) error

// once is one call on a goroutine of its own.
func (r *batchRig) once(ctx context.Context, e inbox.Event, f effect) <-chan result {
	ended := make(chan result, 1)
	go func() {
		done := result{unwound: true}
		defer func() {
			done.panicked = recover()
			ended <- done
		}()
		outcome, err := r.batch.Once(ctx, e, func(ctx context.Context, tx *sql.Tx) error {
			if _, err := tx.ExecContext(ctx, "insert into effect (event_id) values ($1)", e.ID); err != nil {
				return err
			}
			if f == nil {
				return nil
			}
			return f(ctx, tx)
		})
		done = result{outcome: outcome, err: err}
	}()
	return ended
}

// together has events handled at the same time. f gets the event's place in the order in which effects were first called, from 1.
func (r *batchRig) together(events []inbox.Event, f func(ctx context.Context, tx *sql.Tx, place int) error) map[string]result {
	r.t.Helper()
	var calls atomic.Int32
	ended := map[string]<-chan result{}
	for _, e := range events {
		place := 0
		ended[e.ID] = r.once(context.WithoutCancel(r.t.Context()), e, func(ctx context.Context, tx *sql.Tx) error {
			if f == nil {
				return nil
			}
			if place == 0 {
				place = int(calls.Add(1))
			}
			return f(ctx, tx, place)
		})
	}
	results := map[string]result{}
	for id, ch := range ended {
		results[id] = r.await(ch)
	}
	return results
}

func (r *batchRig) await(ended <-chan result) result {
	r.t.Helper()
	return testkit.Await(r.t, ended, patience, "a call does not end")
}

func (r *batchRig) count(query string, args ...any) int {
	r.t.Helper()
	return testkit.Scan[int](r.t, r.db, query, args...)
}

func (r *batchRig) effects() int { return r.count("select count(*) from effect") }
func (r *batchRig) rows() int    { return r.count("select count(*) from millrace.inbox") }

func (r *batchRig) transactions() int { return r.count("select count(distinct xid) from effect") }

func some(n int) (events []inbox.Event) {
	for i := range n {
		events = append(events, paid(fmt.Sprintf("e-%02d", i)))
	}
	return events
}

func forDrivers(t *testing.T, f func(t *testing.T, driver string)) {
	t.Helper()
	for _, driver := range drivers {
		t.Run(driver, func(t *testing.T) { f(t, driver) })
	}
}

var drivers = []string{"postgres", "pgx"}

func TestEventsOfABatchShareOneTransaction(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		r := newBatchRig(t, driver, inbox.BatchConfig{Size: inbox.MaxBatchSize})
		testkit.Exec(t, r.db, "alter table effect add began timestamptz default now()")
		for _, done := range r.together(some(inbox.MaxBatchSize), nil) {
			require.Equal(t, result{outcome: inbox.Applied}, done)
		}
		require.Equal(testkit.Promise(t), inbox.MaxBatchSize, r.effects())
		// A batch starts effects for half a second. On a slow machine, it then leaves the rest to other transactions.
		require.Equal(t, 1, r.count("select count(distinct xid) from effect where began < (select min(began) from effect) + '0.5 s'"))
		require.Equal(t, inbox.MaxBatchSize, r.count("select count(*) from millrace.inbox where state = 'done' and kafka_offset = 2 and topic = 'orders'"))
	})
}

// Two batches must lock their common events in the same order, or they could deadlock.
func TestABatchTakesItsEventsInTheOrderOfTheirIDs(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		r := newBatchRig(t, driver, inbox.BatchConfig{Size: inbox.MaxBatchSize})
		events := some(inbox.MaxBatchSize)
		slices.Reverse(events)
		var taken, misplaced int
		r.together(events, func(ctx context.Context, tx *sql.Tx, place int) error {
			if place > 1 { // on a slow machine, the batch runs out of time and leaves later events to other transactions
				return nil
			}
			return tx.QueryRowContext(ctx, `select count(*), count(*) filter (where before > event_id collate "C")
				from (select event_id, lag(event_id) over (order by ctid) as before from millrace.inbox) i`).Scan(&taken, &misplaced)
		})
		require.Equal(t, len(events), taken)
		require.Zero(t, misplaced)
	})
}

func TestDuplicatesInABatchAreAcknowledgedAndOnRecord(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		r := newBatchRig(t, driver, inbox.BatchConfig{Size: 4})
		for _, id := range []string{"e-01", "e-02"} {
			_, err := r.store.Once(t.Context(), paid(id), inbox.Limits{}, func(context.Context, *sql.Tx) error { return nil })
			require.NoError(t, err)
		}
		events := some(4)
		events[2].Payload = []byte("another body")
		results := r.together(events, nil)
		require.Equal(t, inbox.Applied, results["e-00"].outcome)
		require.Equal(t, result{outcome: inbox.Duplicate}, results["e-01"])
		require.ErrorIs(t, results["e-02"].err, inbox.ErrPayloadMismatch)
		require.True(t, event.IsPermanent(results["e-02"].err))
		require.Equal(t, inbox.Applied, results["e-03"].outcome)
		require.Equal(testkit.Promise(t), 2, r.effects())
		require.Equal(t, 1, r.count("select count(*) from millrace.inbox_duplicate where event_id = 'e-01' and kind = 'duplicate' and kafka_offset = 2"))
		require.Equal(t, 1, r.count("select count(*) from millrace.inbox_duplicate where event_id = 'e-02' and kind = 'mismatch'"))
		require.Zero(t, r.fallbacks.Load())
	})
}

func TestAnEventOfABlockedKeyIsNotHandledInABatch(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		r := newBatchRig(t, driver, inbox.BatchConfig{Size: 4})
		testkit.Exec(t, r.db, "insert into millrace.inbox_key (consumer, topic, key_hash) values ('projection', 'orders', sha256('k-1')), ('projection', 'orders', sha256(''))")
		events := some(4)
		for i, key := range [][]byte{[]byte("k-0"), []byte("k-1"), nil, {}} {
			events[i].Delivery.Key = key
		}
		results := r.together(events, nil)
		require.Equal(t, inbox.Applied, results["e-00"].outcome)
		require.ErrorIs(t, results["e-01"].err, inbox.ErrBlocked)
		require.Equal(t, inbox.Applied, results["e-02"].outcome, "no key, so nothing to wait for")
		require.ErrorIs(t, results["e-03"].err, inbox.ErrBlocked, "the empty key is a key")
		require.Equal(testkit.Promise(t), 2, r.effects())
		require.Equal(t, 2, r.rows())
	})
}

func TestTwoEventsOfOneIDOrKeyAreNeverInOneTransaction(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		r := newBatchRig(t, driver, inbox.BatchConfig{Size: 4, Wait: 50 * time.Millisecond})
		a, b, c := paid("a"), paid("b"), paid("c")
		a.Delivery.Key, b.Delivery.Key = []byte("k"), []byte("k")
		calls := []<-chan result{r.once(t.Context(), a, nil), r.once(t.Context(), b, nil), r.once(t.Context(), c, nil), r.once(t.Context(), c, nil)}
		outcomes := map[inbox.Outcome]int{}
		for _, ch := range calls {
			done := r.await(ch)
			require.NoError(t, done.err)
			outcomes[done.outcome]++
		}
		require.Equal(t, map[inbox.Outcome]int{inbox.Applied: 3, inbox.Duplicate: 1}, outcomes)
		require.Equal(testkit.Promise(t), 3, r.effects())
		require.Equal(t, 2, r.count("select count(distinct xid) from effect where event_id in ('a', 'b')"))
	})
}

func TestAnEventThatIsHandledElsewhereDoesNotHoldUpItsBatch(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		r := newBatchRig(t, driver, inbox.BatchConfig{Size: 3, Limits: inbox.Limits{LockTimeout: time.Hour}})
		holder := testkit.Begin(t, r.db)
		testkit.Exec(t, holder, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash)
			values ('projection', 'e-01', 'done', 'orders', sha256('body of e-01'))`)
		events := some(3)
		held := r.once(t.Context(), events[1], nil)
		others := []<-chan result{r.once(t.Context(), events[0], nil), r.once(t.Context(), events[2], nil)}
		for _, ch := range others {
			require.Equal(t, inbox.Applied, r.await(ch).outcome)
		}
		require.NoError(t, holder.Commit())
		require.Equal(t, result{outcome: inbox.Duplicate}, r.await(held))
	})
}

func TestTheTimeLimitsOfABatchAreThoseOfOneEvent(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		r := newBatchRig(t, driver, inbox.BatchConfig{Size: 2, Limits: inbox.Limits{HandlerTimeout: 5 * time.Second, LockTimeout: 3 * time.Second}})
		r.pool.SetMaxOpenConns(1)
		show := "select current_setting('idle_in_transaction_session_timeout') || ' ' || current_setting('lock_timeout')"
		var mutex sync.Mutex
		var shown []string
		results := r.together(some(2), func(ctx context.Context, tx *sql.Tx, _ int) error {
			deadline, ok := ctx.Deadline()
			require.True(t, ok)
			require.WithinDuration(t, time.Now().Add(5*time.Second), deadline, 5*time.Second)
			own, _ := event.TxFromContext(ctx)
			require.Same(t, tx, own)
			mutex.Lock()
			defer mutex.Unlock()
			var limits string
			err := tx.QueryRowContext(ctx, show).Scan(&limits)
			shown = append(shown, limits)
			return err
		})
		for _, done := range results {
			require.Equal(t, result{outcome: inbox.Applied}, done)
		}
		require.Equal(t, []string{"20s 50ms", "20s 50ms"}, shown)
		require.Equal(t, "0 0", testkit.Scan[string](t, r.pool, show))
	})
}

func TestAReplayedEventIsNotSharedWithOthers(t *testing.T) {
	t.Parallel()
	r := newBatchRig(t, "pgx", inbox.BatchConfig{Size: 60})
	giveUp(t, r.store, paid("e-1"))
	testkit.Exec(t, r.db, "update millrace.inbox set state = 'parked', due_at = now()")
	e := paid("e-1")
	e.Replayed = true
	require.Equal(t, result{outcome: inbox.Applied}, r.await(r.once(t.Context(), e, nil)))
	require.Equal(testkit.Promise(t), 1, r.effects())
}

func TestABatchRefusesWhatItCanNotDo(t *testing.T) {
	t.Parallel()
	r := newBatchRig(t, "pgx", inbox.BatchConfig{Size: 2})
	for name, config := range map[string]inbox.BatchConfig{
		"Size": {Size: inbox.MaxBatchSize + 1}, "Wait": {Wait: -1}, "LockTimeout": {Limits: inbox.Limits{LockTimeout: -1}},
	} {
		_, err := inbox.NewBatch(r.store, config)
		require.ErrorContains(t, err, name)
	}
	_, err := r.batch.Once(t.Context(), inbox.Event{Consumer: "c"}, nil)
	require.ErrorIs(t, err, event.ErrInvalid)
}
