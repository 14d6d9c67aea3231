//go:build gate

package middleware_test

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	wmmiddleware "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/sony/gobreaker"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

// seenKeys is a Deduplicator's repository without expiry. Watermill's own has a goroutine that never ends.
type seenKeys struct{ sync.Map }

func (s *seenKeys) IsDuplicate(_ context.Context, key string) (bool, error) {
	_, seen := s.LoadOrStore(key, true)
	return seen, nil
}

// mixed is a chain of Watermill's middleware and Millrace's.
type mixed struct {
	chain  []message.HandlerMiddleware
	poison recorder
	seen   seenKeys
	log    *watermill.CaptureLoggerAdapter
}

// mixed builds the chain from names, outermost first.
func (r *rig) mixed(order string, batch int) *mixed {
	m := &mixed{log: watermill.NewCaptureLogger()}
	poison, err := wmmiddleware.PoisonQueue(&m.poison, "poison")
	require.NoError(r.t, err)
	poisonOutbox, err := wmmiddleware.PoisonQueue(r.outbox, "poison")
	require.NoError(r.t, err)
	byName := map[string]message.HandlerMiddleware{
		"Retry":          wmmiddleware.Retry{MaxRetries: 1}.Middleware,
		"PoisonQueue":    poison,
		"PoisonOutbox":   poisonOutbox,
		"Recoverer":      wmmiddleware.Recoverer,
		"Timeout":        wmmiddleware.Timeout(patience),
		"InstantAck":     wmmiddleware.InstantAck,
		"CircuitBreaker": wmmiddleware.NewCircuitBreaker(gobreaker.Settings{}).Middleware,
		"Deduplicator":   (&wmmiddleware.Deduplicator{Repository: &m.seen, KeyFactory: wmmiddleware.NewMessageHasherFromMetadataField(event.IDKey)}).Middleware,
		"OwnRetry":       middleware.Retry{InitialInterval: time.Millisecond}.Middleware,
		"OwnRecoverer":   middleware.Recoverer,
		"Drain":          middleware.Drain,
		"IDFromUUID":     middleware.IDFromUUID,
		"DeadLetter":     middleware.DeadLetter{DB: r.db, Consumer: "billing"}.Middleware,
		"Dedup":          middleware.Dedup{DB: r.db, Consumer: "billing", Batch: batch, Logger: m.log}.Middleware,
	}
	for name := range strings.FieldsSeq(order) {
		m.chain = append(m.chain, byName[name])
	}
	return m
}

// around returns a function that delivers a message up to three times, like a router and a subscriber. Its result is nil if the
// message was acknowledged, and otherwise joins the errors.
func (m *mixed) around(handler message.NoPublishHandlerFunc) func(*message.Message) error {
	h := withoutEvents(handler)
	for _, wrap := range slices.Backward(m.chain) {
		h = wrap(h)
	}
	h = wmmiddleware.Recoverer(h)
	return func(msg *message.Message) (all error) {
		for range 3 {
			_, err := h(msg.CopyWithContext())
			if err == nil {
				return nil
			}
			all = errors.Join(all, err)
		}
		return all
	}
}

// writeThen returns a handler that writes its effect, and then fails in its first calls.
func writeThen(failures int, fail func() error) message.NoPublishHandlerFunc {
	var calls atomicCounter
	return func(msg *message.Message) error {
		if err := write(msg); err != nil || calls.add() > failures {
			return err
		}
		return fail()
	}
}

func returnFailure() error { return errFailed }

// arrangements returns every order of Dedup with any of the names.
func arrangements(names ...string) (orders []string) {
	chains := [][]string{{"Dedup"}}
	for _, name := range names {
		for _, chain := range chains {
			for i := range len(chain) + 1 {
				chains = append(chains, slices.Insert(slices.Clone(chain), i, name))
			}
		}
	}
	for _, chain := range chains {
		orders = append(orders, strings.Join(chain, " "))
	}
	return orders
}

func (r *rig) countByID(rows string) (counts map[string]int) {
	var object []byte
	query := "select coalesce(json_object_agg(event_id, n), '{}') from (select event_id, count(*) as n from " + rows + " group by 1) c"
	require.NoError(r.t, r.db.QueryRowContext(r.t.Context(), query).Scan(&object))
	require.NoError(r.t, json.Unmarshal(object, &counts))
	return counts
}

// tryOrders requires that a failing event ends in exactly one place, or stays with the broker while an error names the order.
func tryOrders(t *testing.T, orders []string, batch, failures int, fail func() error) {
	t.Helper()
	r := newRig(t)
	r.db.SetMaxOpenConns(6)
	r.db.SetMaxIdleConns(6)
	chains, results := make([]*mixed, len(orders)), make([]error, len(orders))
	var deliveries errgroup.Group
	deliveries.SetLimit(256)
	for i, order := range orders {
		chains[i] = r.mixed(order, batch)
		deliveries.Go(func() error {
			results[i] = chains[i].around(writeThen(failures, fail))(event.New("order.paid", nil, event.WithID(order)))
			return nil
		})
	}
	require.NoError(t, deliveries.Wait())
	applied, dead := r.countByID("effect"), r.countByID("millrace.inbox where state = 'dead'")
	for i, order := range orders {
		effects := applied[order]
		places := effects + min(len(chains[i].poison.messages), 1) + dead[order]
		switch {
		case results[i] == nil:
			assert.Equal(testkit.Promise(t), 1, places, "%s: %d effects", order, effects)
		case failures == 1:
			require.ErrorIs(t, results[i], middleware.ErrOrder, order)
			require.ErrorIs(t, middleware.CheckOrder(chains[i].chain...), middleware.ErrOrder, order)
		}
		if results[i] != nil || failures > 1 {
			assert.Zero(testkit.Promise(t), effects, order)
		}
	}
}

func TestNoOrderOfWatermillsMiddlewareLosesOrDuplicatesAnEvent(t *testing.T) {
	orders := append(arrangements("Retry", "PoisonQueue", "Deduplicator"),
		"Deduplicator OwnRecoverer Dedup", "Dedup Recoverer CircuitBreaker Retry", "Dedup OwnRetry", "DeadLetter OwnRetry Deduplicator Dedup",
		"DeadLetter OwnRetry OwnRecoverer Dedup Deduplicator", "Deduplicator DeadLetter OwnRetry OwnRecoverer Dedup")
	tryOrders(t, orders, 0, 1, returnFailure)
}

func TestAPanicOrAnOutageIsNotLostToADeduplicator(t *testing.T) {
	orders := append(arrangements("Recoverer", "PoisonQueue", "Deduplicator"),
		"Deduplicator DeadLetter OwnRecoverer Dedup", "DeadLetter Deduplicator Recoverer Dedup",
		"DeadLetter OwnRetry Deduplicator OwnRecoverer Dedup", "Deduplicator OwnRecoverer OwnRecoverer DeadLetter Dedup")
	tryOrders(t, orders, 0, 1, func() error { panic("once") })
	tryOrders(t, orders, 0, 1, func() error { return inbox.ErrInfrastructure })
}

func TestAnEventThatADeduplicatorWouldDropBecomesADeadLetter(t *testing.T) {
	r := newRig(t)
	deliver := r.mixed("Deduplicator Dedup", 0).around(func(*message.Message) error { return event.Permanent(errFailed) })
	require.NoError(t, deliver(event.New("order.paid", nil)))
	require.Regexp(t, "remove Watermill's Deduplicator.*handler failed", r.dead()[0].LastError)
}

func TestAnEventTakesEffectWhenAnInnerDeduplicatorHasForgottenIt(t *testing.T) {
	r := newRig(t)
	m, msg := r.mixed("Dedup Deduplicator", 0), event.New("order.paid", nil)
	deliver := m.around(writeThen(1, returnFailure))
	require.ErrorContains(t, deliver(msg), "remove Watermill's Deduplicator")
	m.seen.Clear()
	require.NoError(t, deliver(msg))
	require.Equal(testkit.Promise(t), 1, r.effects())
}

func TestMisplacedMiddlewareIsLeftAloneWhileItDoesNoHarm(t *testing.T) {
	r := newRig(t)
	for _, order := range []string{"Dedup Retry", "Dedup Timeout OwnRetry", "Dedup Retry Retry"} {
		var calls atomicCounter
		require.NoError(t, r.mixed(order, 0).around(func(msg *message.Message) error {
			if calls.add() == 1 {
				return errFailed // before the handler has the transaction
			}
			return errors.Join(write(msg), write(msg))
		})(event.New("order.paid", nil)))
		require.Equal(t, 2, calls.get(), order)
	}
	require.NoError(t, r.mixed("Dedup PoisonOutbox", 0).around(failing(&atomicCounter{}))(event.New("order.paid", nil)))
	require.ErrorContains(t, r.mixed("Dedup PoisonOutbox", 0).around(writeThen(9, returnFailure))(event.New("order.paid", nil)), "move PoisonQueue")
	require.Len(t, r.published(), 1)
	require.Equal(testkit.Promise(t), 6, r.effects())
}

// A cqrs processor ignores events of other types without using their context.
func TestMisplacedMiddlewareIsNoticedAfterManyIgnoredEvents(t *testing.T) {
	r := newRig(t)
	for order, ignored := range map[string]int{"Dedup PoisonQueue": 101, "Dedup Retry": 101} {
		handler, msg := writeThen(1, returnFailure), event.New("order.paid", []byte("x"))
		m := r.mixed(order, 0)
		deliver := m.around(func(msg *message.Message) error {
			if msg.Payload == nil {
				return nil
			}
			return handler(msg)
		})
		for range ignored {
			require.NoError(t, deliver(event.New("other", nil)))
		}
		require.NoError(t, deliver(msg))
		require.Equal(testkit.Promise(t), 1, r.count("select count(*) from effect where event_id = $1", msg.UUID)+len(m.poison.messages), order)
	}
}

// A failure in a batch runs the handlers of its other events again.
func TestMisplacedMiddlewareLosesNoNeighbourInABatch(t *testing.T) {
	r := newRig(t)
	for _, order := range []string{"PoisonQueue", "Retry", "Deduplicator"} {
		m := r.mixed(order, 0)
		m.chain = slices.Insert(m.chain, 0, middleware.Dedup{DB: r.db, Consumer: "billing", Batch: 8, BatchWait: 100 * time.Millisecond}.Middleware)
		var calls atomicCounter
		deliver := m.around(func(msg *message.Message) error {
			if err := write(msg); err != nil || calls.add() != 4 {
				return err
			}
			return errFailed
		})
		var events [8]*message.Message
		var results [8]error
		var deliveries sync.WaitGroup
		for i := range events {
			events[i] = event.New("order.paid", nil)
			deliveries.Go(func() { results[i] = deliver(events[i]) })
		}
		deliveries.Wait()
		for i, msg := range events {
			if results[i] != nil {
				require.ErrorIs(t, results[i], middleware.ErrOrder)
				m.seen.Clear()
				require.NoError(t, deliver(msg))
			}
			effects := r.count("select count(*) from effect where event_id = $1", msg.UUID)
			poisoned := len(m.poison.messages) > 0 && m.poison.messages[0].UUID == msg.UUID
			require.True(testkit.Promise(t), effects == 1 || effects == 0 && poisoned, "%s: %d effects", order, effects)
		}
	}
}

func TestAnEventLostToInstantAckIsReported(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // as a subscriber does after the ack
	r := newRig(t)
	for _, order := range []string{"InstantAck Dedup", "InstantAck Drain Dedup"} {
		err := r.mixed(order, 0).around(write)(from(ctx, "orders", event.New("order.paid", nil)))
		require.ErrorContains(t, err, "remove InstantAck", order)
		require.NotErrorIs(t, err, context.Canceled, "a router would not log it")
	}
}

func TestAnUnsafeOrderIsLoggedOnceBeforeAnEventFails(t *testing.T) {
	r := newRig(t)
	for order, remedy := range map[string]string{
		"InstantAck OwnRecoverer Dedup": "remove InstantAck",
		"Dedup InstantAck":              "remove InstantAck",
		"Deduplicator Dedup":            "remove Watermill's Deduplicator",
		"Dedup Deduplicator":            "remove Watermill's Deduplicator",
		"Dedup Retry Timeout":           "move Retry",
		"Dedup PoisonQueue":             "move PoisonQueue",
		"Dedup DeadLetter":              "move DeadLetter",

		"Deduplicator Drain DeadLetter OwnRetry OwnRecoverer Dedup": "remove Watermill's Deduplicator",
		"PoisonQueue DeadLetter Retry Dedup Timeout OwnRecoverer":   "",
	} {
		m := r.mixed(order, 0)
		deliver := m.around(write)
		require.NoError(t, errors.Join(deliver(event.New("order.paid", nil)), deliver(event.New("order.paid", nil))))
		logged := m.log.Captured()[watermill.ErrorLogLevel]
		require.Len(t, logged, min(len(remedy), 1), order)
		for _, line := range logged {
			require.ErrorContains(t, line.Err, remedy, order)
		}
	}
}

func TestALoopInAHandlerIsNotTakenForARetry(t *testing.T) {
	r := newRig(t)
	require.NoError(t, r.mixed("Dedup Retry Timeout", 0).around(func(msg *message.Message) (err error) {
		for range 3 {
			err = errors.Join(err, write(msg))
		}
		return err
	})(event.New("order.paid", nil)))
	require.Equal(testkit.Promise(t), 3, r.effects())
}

func TestCheckOrderNamesThePlace(t *testing.T) {
	r := newRig(t)
	require.NoError(t, middleware.CheckOrder(r.chain()...))
	require.NoError(t, middleware.CheckOrder(r.mixed("PoisonQueue Retry Dedup Recoverer CircuitBreaker Timeout", 0).chain...))
	for name, remedy := range map[string]string{
		"Retry": "move Retry", "OwnRetry": "move Retry", "PoisonQueue": "move PoisonQueue", "DeadLetter": "move DeadLetter",
		"Deduplicator": "remove Watermill's Deduplicator", "InstantAck": "remove InstantAck", "unknown": "is nil",
	} {
		require.Regexp(t, "^middleware 3 of 3.*"+remedy, middleware.CheckOrder(r.mixed("Dedup Recoverer "+name, 0).chain...))
	}
}

func TestTheUUIDIdentifiesAnEventOnlyWithIDFromUUID(t *testing.T) {
	r := newRig(t)
	// record is a message as Watermill's Kafka subscriber delivers it. Millrace's subscriber adds a derived id.
	record := func(uuid string, offset int64, derived bool) *message.Message {
		d := event.Delivery{Topic: "orders", Offset: offset}
		msg := message.NewMessageWithContext(event.ContextWithDelivery(t.Context(), d), uuid, nil)
		if derived {
			msg.Metadata.Set(event.IDKey, header.DeriveID(d, nil))
		}
		return msg
	}
	without, with := r.mixed("Dedup", 0).around(write), r.mixed("IDFromUUID DeadLetter Dedup", 0).around(write)
	own := record("b", 9, false)
	own.Metadata.Set(event.IDKey, "own")
	require.NoError(t, errors.Join(without(record("a", 1, false)), without(record("a", 2, true)),
		with(record("b", 3, false)), with(record("b", 4, true)), with(event.New("relayed", nil, event.WithID("b"))), with(own),
		with(record("", 5, false)), with(record("", 6, false)), with(record("\x00", 7, true))))
	for id, effects := range map[string]int{"b": 1, "own": 1, "derived:%": 5} {
		require.Equal(testkit.Promise(t), effects, r.count("select count(*) from effect where event_id like $1", id), id)
	}
	require.ErrorContains(t, r.mixed("Dedup IDFromUUID", 0).around(write)(record("c", 8, false)), "move IDFromUUID before")
}
