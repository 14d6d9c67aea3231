package forwarder_test

import (
	"database/sql"
	"errors"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

const parallelism = 4

func parallel() forwarder.Config { return forwarder.Config{Outbox: quick(), Parallelism: parallelism} }

// twentyOrders returns a database with three events for each of 20 orders.
func twentyOrders(t *testing.T) *sql.DB {
	t.Helper()
	db := testkit.Migrated(t)
	for order := 1; order <= 20; order++ {
		publish(t, db, "orders", versions(order, 1, 3)...)
	}
	return db
}

// meeting returns a middleware whose first calls wait for each other. If err is set, they then all fail with it.
func meeting(t *testing.T, err error) message.HandlerMiddleware {
	var calls atomic.Int64
	met := make(chan struct{})
	return func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			call := calls.Add(1)
			if call == parallelism {
				close(met)
			}
			select {
			case <-met:
			case <-t.Context().Done():
			}
			if err != nil && call <= parallelism {
				return nil, err
			}
			return h(msg)
		}
	}
}

func TestParallelismSendsThatManyKeysAtOnceAndOneEventOfEach(t *testing.T) {
	t.Parallel()
	db, wire, config := twentyOrders(t), &recorder{}, parallel()
	var open atomic.Int64
	var keys sync.Map
	watch := func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			key, _ := event.Key(msg)
			if _, busy := keys.LoadOrStore(key, true); open.Add(1) > parallelism || busy {
				t.Errorf("%s is sent too early", msg.UUID)
			}
			defer open.Add(-1)
			defer keys.Delete(key)
			return h(msg)
		}
	}
	config.Middlewares = []message.HandlerMiddleware{watch, meeting(t, nil)}
	runLogged(t, db, wire, config, nil)
	settled(t, db)
	require.Equal(testkit.Promise(t), 60, inOrder(t, wire))
	once(t, wire)
}

func TestEventsWithoutAKeyAreSentInParallel(t *testing.T) {
	t.Parallel()
	db, config := testkit.Migrated(t), parallel()
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic) select n, 'orders' from generate_series(1, 10) n`)
	config.Middlewares = []message.HandlerMiddleware{meeting(t, nil)}
	runLogged(t, db, &recorder{}, config, nil)
	settled(t, db)
}

func TestEventsThatFailOnlyTogetherAreNotBlamed(t *testing.T) {
	t.Parallel()
	db, wire, log, config := twentyOrders(t), &recorder{}, &testkit.Log{}, parallel()
	config.Middlewares = []message.HandlerMiddleware{meeting(t, tooLarge)}
	f := runLogged(t, db, wire, config, log)
	settled(t, db)
	require.Equal(testkit.Promise(t), 60, inOrder(t, wire))
	require.Zero(t, f.Stats().Failed)
	require.Contains(t, log.String(), "Parallel sends failed")
}

func TestAFailureAmongParallelKeysBlocksOnlyItsKey(t *testing.T) {
	t.Parallel()
	for state, failure := range map[string]error{"quarantined": tooLarge, "retrying": errors.New("too large")} {
		t.Run(state, func(t *testing.T) {
			t.Parallel()
			db, wire, config := twentyOrders(t), &recorder{}, parallel()
			config.Outbox.MaxAttempts = 1
			wire.set(func(_ string, msg *message.Message) error {
				if msg.UUID == "order-7-2" {
					return failure
				}
				return nil
			})
			f := runLogged(t, db, wire, config, nil)
			eventually(t, func() bool { return f.Stats().Failed > 4 || parkedRows(t, db, state) > 0 }, "it is not tried again")
			publish(t, db, "orders", firstVersions(21, 22)...) // the evidence, if all other keys have been sent
			isParked(t, db, "order-7-2", state)
			isParked(t, db, "order-7-3", "blocked")
			eventually(t, func() bool { return receipts(t, db) == 60 }, "other keys wait")
			require.Equal(testkit.Promise(t), 60, inOrder(t, wire))
			once(t, wire)
		})
	}
}

func TestAnOutageOfParallelSendsIsProbedWithSingleEvents(t *testing.T) {
	t.Parallel()
	db, config := twentyOrders(t), parallel()
	var calls atomic.Int64
	wire := &recorder{refuse: func(topic string, msg *message.Message) error {
		if calls.Add(1) > parallelism+12 {
			return nil
		}
		return down(topic, msg)
	}}
	f := runLogged(t, db, wire, config, nil)
	settled(t, db)
	require.GreaterOrEqual(t, f.Stats().Failed, int64(12), "only the first batch may make several calls")
	require.Zero(t, f.Stats().Parked)
	require.Equal(testkit.Promise(t), 60, inOrder(t, wire))
}

func TestAPanicOfAParallelSendStopsItsKeyAndNotTheProcess(t *testing.T) {
	t.Parallel()
	wire := &hooked{hook: func(_ string, msg *message.Message) {
		if msg.UUID == "order-7-2" {
			panic("a bug")
		}
	}}
	_, err := newForwarder(t, twentyOrders(t), wire, parallel()).RunOnce(t.Context(), 100)
	require.ErrorContains(t, err, "panicked: a bug")
	require.Equal(testkit.Promise(t), []string{"order-7-1"}, wireOf(&wire.recorder, "7"))
}

func TestNoParallelSendPassesAnEventThatCannotBeDecoded(t *testing.T) {
	t.Parallel()
	db, wire := twentyOrders(t), &recorder{}
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, partition_key, metadata) values ('bad', 'orders', '7', '{"a": 1}')`)
	publish(t, db, "orders", orderEvent(7, 4))
	runLogged(t, db, wire, parallel(), nil)
	isParked(t, db, "order-7-4", "blocked")
	allInOrder(t, wire, 7, 3)
}

func TestParallelismThatCannotWorkIsNamed(t *testing.T) {
	t.Parallel()
	require.ErrorContains(t, forwarder.Config{Parallelism: -1}.Validate(), "Parallelism -1")
	log := &testkit.Log{}
	runLogged(t, testkit.Migrated(t), &sendQueues{}, parallel(), log)
	require.Contains(t, log.String(), "Parallelism is ignored")
}
