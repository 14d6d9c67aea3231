//go:build gate

package alone_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

// neighbour is one consumer of a pool, with a topic of its name.
type neighbour struct {
	Name               string
	Batch, Parallelism int
	Hangs              bool // otherwise a sick consumer fails at once
	Retries, Arrivals  bool // what a sick consumer is flooded with
}

// household is a pool with its consumers.
type household struct {
	Pool    int
	Healthy neighbour
	Sick    []neighbour
}

func householdOf(seed uint64) household {
	r := rand.New(rand.NewPCG(seed, 0))
	oneOf := func(values ...int) int { return values[r.IntN(len(values))] }
	draw := func(name string) neighbour {
		flood := oneOf(1, 1, 2, 3)
		return neighbour{name, oneOf(0, 8), oneOf(0, 0, 8, 24), r.IntN(4) > 0, flood&1 > 0, flood&2 > 0}
	}
	h := household{Pool: oneOf(6, 8, 12), Healthy: draw("healthy")}
	for n := range oneOf(1, 2, 3) {
		h.Sick = append(h.Sick, draw(fmt.Sprint("sick", n)))
	}
	return h
}

// No attempt reaches its time limit here, so a healthy consumer that needs a hanging handler to end never finishes.
func TestAHealthyConsumerAlwaysGetsATurn(t *testing.T) {
	t.Parallel()
	for seed := range uint64(10) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			h := householdOf(seed)
			t.Logf("%+v", h)
			h.requireTurns(t)
		})
	}
}

func (h household) requireTurns(t *testing.T) {
	const parked, arriving, followers = 12, 24, 10 // the accounts below parked begin with a parked event
	db, dsn := newDatabase(t)
	config := onPostgres
	config.ReplayInterval, config.HandlerTimeout, config.Upkeep.Mode = 20*time.Millisecond, time.Hour, pipeline.UpkeepOff
	p := open(t, fmt.Sprint(dsn, "&pool_max_conns=", h.Pool), config)
	hanging, release := context.WithCancel(t.Context())
	defer release()
	var parking atomic.Bool
	var attempted sync.Map // by consumer
	topicOf := func(n neighbour) handlers.Event[deposit] {
		deposits := deposited
		deposits.Topic, deposits.Aggregate = n.Name, n.Name
		return deposits
	}
	publish := func(n neighbour, from, to, each int) {
		require.NoError(t, p.JoinTx(t.Context(), func(ctx context.Context, _ *sql.Tx) (err error) {
			for i := 0; i < (to-from)*each && err == nil; i++ {
				err = topicOf(n).Publish(ctx, p.Outbox(), deposit{from + i/each, 1 + i%each})
			}
			return err
		}))
	}
	makeDue := func(n neighbour, events int) {
		testkit.Exec(t, db, `update millrace.inbox set due_at = millrace.clock() where (consumer, event_id) in
			(select consumer, event_id from millrace.inbox where consumer = $1 and state = 'parked' and claim = 0 limit $2)`, n.Name, events)
	}
	requireEntries := func(want int, what string) {
		require.EventuallyWithT(t, func(c *assert.CollectT) {
			var got int
			require.NoError(c, db.QueryRowContext(t.Context(), "select count(*) from entry").Scan(&got))
			require.Equal(c, want, got)
		}, time.Minute, 10*time.Millisecond, what)
	}
	for _, n := range append([]neighbour{h.Healthy}, h.Sick...) {
		require.NoError(t, p.Consume(n.Name, handlers.ConsumerConfig{Batch: n.Batch, Parallelism: n.Parallelism},
			topicOf(n).On(func(ctx context.Context, tx *sql.Tx, d deposit) error {
				switch {
				case parking.Load():
					return event.RetryAfter(errors.New("not yet"), time.Hour)
				case n == h.Healthy:
					return book(n.Name)(ctx, tx, d)
				}
				if attempted.Store(n.Name, true); n.Hangs {
					<-hanging.Done()
				}
				return errors.New("the other system fails")
			})))
	}
	parking.Store(true)
	testkit.Run(t, p)
	publish(h.Healthy, 0, 1, followers)
	for _, n := range h.Sick {
		publish(n, 0, parked, 1)
	}
	await(t, db, "count(*) = $1 from millrace.inbox", followers+parked*len(h.Sick))
	parking.Store(false)

	// A consumer that falls sick later may take the last connection, until the next attempt of another one ends.
	for _, n := range h.Sick {
		makeDue(n, 1)
		require.Eventually(t, func() bool { _, ok := attempted.Load(n.Name); return ok }, time.Minute, time.Millisecond, "%s gets no turn", n.Name)
	}
	for _, n := range h.Sick {
		if n.Retries {
			makeDue(n, parked)
		}
		if n.Arrivals {
			publish(n, parked, parked+arriving, 1)
		}
	}
	publish(h.Healthy, parked, parked+arriving, 1)
	requireEntries(arriving, "new events")
	makeDue(h.Healthy, 1)
	requireEntries(arriving+followers, "parked events")
}
