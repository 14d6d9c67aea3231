package inbox_test

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestEffectsThatAskThePoolDoNotExhaustIt(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	db.SetMaxOpenConns(5)
	db.SetMaxIdleConns(5)
	calls, ctx := errgroup.WithContext(t.Context())
	for consumer := range 6 {
		store, err := inbox.NewStore(db, inbox.Config{})
		require.NoError(t, err)
		batch, err := inbox.NewBatch(store, inbox.BatchConfig{Size: consumer})
		require.NoError(t, err)
		for _, e := range some(10) {
			e.Consumer = fmt.Sprint("consumer-", consumer)
			calls.Go(func() error {
				_, err := batch.Once(ctx, e, func(ctx context.Context, _ *sql.Tx) error { return db.PingContext(ctx) })
				return err
			})
		}
	}
	require.NoError(t, calls.Wait())
}

func TestASlowConsumerLeavesASlotForOneThatHasHadNoEvent(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		idle  bool
		holds int
	}{"alone": {false, 4}, "with an idle consumer": {true, 3}} {
		t.Run(name, func(t *testing.T) {
			store, db := newStore(t)
			db.SetMaxOpenConns(6)
			mail, err := inbox.NewBatch(store, inbox.BatchConfig{})
			require.NoError(t, err)
			var view *inbox.Batch
			if c.idle {
				view, err = inbox.NewBatch(store, inbox.BatchConfig{})
				require.NoError(t, err)
			}
			entered, leave := make(chan struct{}, 10), make(chan struct{})
			var calls errgroup.Group
			defer func() {
				close(leave)
				require.NoError(t, calls.Wait())
			}()
			for _, e := range some(10) {
				calls.Go(func() error {
					_, err := mail.Once(t.Context(), e, func(context.Context, *sql.Tx) error { entered <- struct{}{}; <-leave; return nil })
					return err
				})
			}
			for range c.holds {
				testkit.Receive(t, entered)
			}
			if !c.idle {
				return
			}
			ctx, cancel := context.WithTimeout(t.Context(), patience/2)
			defer cancel()
			for _, e := range some(5) {
				e.Consumer = "view"
				_, err := view.Once(ctx, e, func(context.Context, *sql.Tx) error { return nil })
				require.NoError(t, err)
			}
			require.Empty(t, entered)
		})
	}
}

func TestAnEffectThatStarvesNamesThePoolAndCountsOnlyWhenItRanAlone(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	db.SetMaxOpenConns(3)
	for range 2 {
		held, err := db.Conn(t.Context())
		require.NoError(t, err)
		defer held.Close()
	}
	for _, counts := range []bool{false, true} {
		_, err := store.Once(t.Context(), paid("e-1"), inbox.Limits{HandlerTimeout: 250 * time.Millisecond},
			func(ctx context.Context, _ *sql.Tx) error { return db.PingContext(ctx) })
		require.ErrorContains(t, err, "raise SetMaxOpenConns from 3")
		require.Equal(t, counts, !inbox.IsInfrastructure(err))
	}
}

// pollCounter counts the queries of a pool, and the claims among them. A claim's transaction counts as one query.
type pollCounter struct{ all, claims atomic.Int32 }

func (c *pollCounter) TraceQueryStart(ctx context.Context, _ *pgx.Conn, query pgx.TraceQueryStartData) context.Context {
	if strings.HasPrefix(query.SQL, "begin") || query.SQL == "commit" || strings.Contains(query.SQL, "enable_sort") {
		return ctx
	}
	c.all.Add(1)
	if strings.Contains(query.SQL, "claim + 1") {
		c.claims.Add(1)
	}
	return ctx
}

func (*pollCounter) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func TestIdleSubscribersShareOneQuery(t *testing.T) {
	t.Parallel()
	const consumers, interval = 20, 20 * time.Millisecond
	_, dsn := testkit.MigratedDatabase(t)
	config, err := pgx.ParseConfig(dsn)
	require.NoError(t, err)
	counter := &pollCounter{}
	config.Tracer = counter
	db := stdlib.OpenDB(*config)
	defer db.Close()
	db.SetMaxOpenConns(2)
	began, e := time.Now(), paid("e-1")
	var messages <-chan *message.Message
	for n := range consumers {
		e.Consumer = fmt.Sprint("consumer-", n)
		subscriber, err := inbox.NewSubscriber(db, inbox.SubscriberConfig{Consumer: e.Consumer, PollInterval: interval}, nil)
		require.NoError(t, err)
		defer subscriber.Close()
		messages, err = subscriber.Subscribe(t.Context(), "orders")
		require.NoError(t, err)
	}
	require.Eventually(t, func() bool {
		return counter.all.Load()-counter.claims.Load() >= consumers+10 || counter.claims.Load() > 5*consumers
	}, patience, tick)
	require.LessOrEqual(t, int(counter.claims.Load()), 3*consumers)
	require.LessOrEqual(t, int(counter.all.Load()-counter.claims.Load()), consumers+int(time.Since(began)/interval)+1, "each sweeps once at its start")

	store, err := inbox.NewStore(db, inbox.Config{})
	require.NoError(t, err)
	_, err = store.Park(t.Context(), e, inbox.Death{}, 0, inbox.Block)
	require.NoError(t, err)
	testkit.Await(t, messages, patience/2, "the due event is not emitted").Ack() // shorter than the interval of the sweep, which also claims
}
