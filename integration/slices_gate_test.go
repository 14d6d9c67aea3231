//go:build gate

package integration_test

import (
	"context"
	"database/sql"
	"fmt"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/pgxtx"
	"github.com/millrace-go/millrace/pipeline"
)

// outcomes is a Tracer that counts the outcomes of deliveries.
type outcomes struct{ counter }

func (o *outcomes) StartStep(step event.Step, _ *message.Message) func(event.StepResult) {
	if step.Kind != event.StepDeliver {
		return nil
	}
	return func(result event.StepResult) { o.add(result.Outcome) }
}

func TestSlicesKeepTheOrderOfKeysAndHoldNoDuplicates(t *testing.T) {
	t.Parallel()
	for _, orders := range []int{1, 100} {
		t.Run(fmt.Sprint(orders, " keys"), func(t *testing.T) {
			t.Parallel()
			const events = 2000
			s := newSystem(t, 1)
			consumer, all := s.name("model"), history(orders, 1, events/orders)
			s.send(0, all[:1000]...)
			s.send(0, all[999], all[5])
			s.send(0, all[1000:]...)
			var hooks counter
			var traced outcomes
			s.consumeRoutes(pipeline.Config{
				Tracer:      &traced,
				OnApplied:   func(string, *message.Message) { hooks.add("applied") },
				OnDuplicate: func(string, *message.Message) { hooks.add("duplicate") },
			}, consumer, handlers.ConsumerConfig{}, s.slicer(consumer, changedType, func(_ context.Context, _ *sql.Tx, items []changeItem) error {
				if len(items) > 500 {
					hooks.add("too long")
				}
				return nil
			}))
			s.awaitCommitted(consumer, s.topic)
			s.requireOnceInOrder(consumer, events)
			require.Less(t, s.transactions(consumer), events/10)
			require.Equal(t, []int{events, 2, 0}, []int{hooks.of("applied"), hooks.of("duplicate"), hooks.of("too long")})
			require.Equal(t, []int{events, 2}, []int{traced.of("applied"), traced.of("duplicate")})

			s.send(0, orderEvent("lone", 1))
			s.awaitInbox(consumer, "done", events+1)
		})
	}
}

func TestOnlyTheFailedEventOfASliceBecomesADeadLetter(t *testing.T) {
	t.Parallel()
	const poison, events = "o3-v20", 300
	for name, c := range map[string]struct {
		fail     func(ctx context.Context, tx *sql.Tx, item changeItem) error
		attempts int
	}{
		"named": {func(_ context.Context, _ *sql.Tx, item changeItem) error {
			return item.Fail(event.Permanent(errFailed))
		}, 1},
		"in SQL": {func(ctx context.Context, tx *sql.Tx, _ changeItem) error {
			_, err := tx.ExecContext(ctx, "select 1/0")
			return event.Permanent(err)
		}, 1},
		"panic":  {func(context.Context, *sql.Tx, changeItem) error { panic("poison") }, 3},
		"Goexit": {func(context.Context, *sql.Tx, changeItem) error { runtime.Goexit(); return nil }, 3},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSystem(t, 1)
			consumer := s.name("model")
			s.send(0, history(10, 1, events/10)...)
			var mended atomic.Bool
			var calls atomic.Int32
			s.consumeRoutes(pipeline.Config{Retry: middleware.Retry{MaxRetries: 2}}, consumer, handlers.ConsumerConfig{Park: &middleware.Park{}},
				s.slicer(consumer, changedType, func(ctx context.Context, tx *sql.Tx, items []changeItem) error {
					if item, ok := itemWithID(items, poison); ok && !mended.Load() {
						calls.Add(1)
						return c.fail(ctx, tx, item)
					}
					return nil
				}))
			s.awaitCommitted(consumer, s.topic)
			s.requireOnceInOrder(consumer, events-1)
			require.Equal(t, []string{fmt.Sprint(poison, " dead ", c.attempts)},
				s.column("select concat_ws(' ', event_id, state, attempts) from millrace.inbox where state <> 'done' or attempts > 1"))
			if name == "named" {
				require.LessOrEqual(t, calls.Load(), int32(2), "once in its slice and once alone")
			}

			mended.Store(true)
			s.replay(consumer, poison)
			s.awaitInbox(consumer, "done", events)
			require.Len(t, s.effects(consumer), events)
		})
	}
}

func TestSlicesPassAKeyThatHangsAtTheStart(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 1)
	consumer, release := s.name("model"), make(chan struct{})
	for version := 1; version <= 100; version++ {
		s.send(0, orderEvent("slow", version))
	}
	s.send(0, history(10, 1, 10)...)
	s.consumeRoutes(pipeline.Config{}, consumer, handlers.ConsumerConfig{},
		s.slicer(consumer, changedType, func(ctx context.Context, _ *sql.Tx, items []changeItem) error {
			if _, slow := itemWithID(items, "slow-v1"); slow {
				select {
				case <-release:
				case <-ctx.Done():
				}
			}
			return ctx.Err()
		}))
	s.awaitInbox(consumer, "done", 100)
	close(release)
	s.awaitCommitted(consumer, s.topic)
	s.requireOnceInOrder(consumer, 200)
}

func TestAParkedEventKeepsItsKeyOutOfSlices(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 1)
	consumer := s.name("model")
	s.send(0, history(10, 1, 30)...)
	var mended atomic.Bool
	s.consumeRoutes(pipeline.Config{Park: middleware.Park{MaxRounds: 10_000, MinDelay: 50 * time.Millisecond, MaxDelay: 50 * time.Millisecond}},
		consumer, handlers.ConsumerConfig{}, s.slicer(consumer, changedType, func(_ context.Context, _ *sql.Tx, items []changeItem) error {
			if item, ok := itemWithID(items, "o3-v20"); ok && !mended.Load() {
				return item.Fail(errFailed)
			}
			return nil
		}))
	s.awaitCommitted(consumer, s.topic)
	s.requireOnceInOrder(consumer, 300-11)
	mended.Store(true)
	s.awaitInbox(consumer, "done", 300)
	s.requireOnceInOrder(consumer, 300)
}

func TestSlicesKeepTheOrderAcrossRoutesAndLeaveOddRecordsToTheMiddleware(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 1)
	consumer, all := s.name("model"), history(20, 1, 20)
	for i, msg := range all {
		msg.Metadata[event.TypeKey] = []string{changedType, changedType, "order.paid", "order.noted", changedType, "order.paid", "unrouted"}[i%7]
	}
	all[350].Payload = []byte("no JSON")
	forged := all[0].Copy()
	forged.Payload = []byte(`{"version":99}`)
	s.send(0, append(all, forged)...)
	single := handlers.Route{Topic: s.topic, Type: "order.noted", Handler: apply(consumer)}
	s.consumeRoutes(pipeline.Config{}, consumer, handlers.ConsumerConfig{},
		s.slicer(consumer, changedType, nil), s.slicer(consumer, "order.paid", nil), single)
	s.awaitCommitted(consumer, s.topic)
	s.requireOnceInOrder(consumer, len(all)-len(all)/7-1)
	require.Len(t, s.dead(consumer), 2)
	require.Equal(t, 1, s.count("select count(*) from millrace.inbox_duplicate"))
}

func TestSlicesOfPGXAreBoundedInBytesAndWaitForAPause(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 1)
	s.db = testkit.Open(t, "pgx", s.dsn)
	consumer, all := s.name("model"), history(1, 1, 80)
	for _, msg := range all[60:] {
		msg.Payload = fmt.Appendf(nil, `{"note":%q}`, strings.Repeat("x", 500<<10))
	}
	s.send(0, all...)
	by := inbox.By{Actor: "test", Reason: "a pause"}
	require.NoError(t, s.inbox.Pause(t.Context(), consumer, by, false))
	var paused, wrong atomic.Bool
	paused.Store(true)
	route := handlers.Event[change]{Topic: s.topic, Type: changedType}.OnSlice(pgxtx.Handler(func(ctx context.Context, tx pgx.Tx, items []changeItem) error {
		bytes := 0
		_, err := tx.CopyFrom(ctx, pgx.Identifier{"effect"}, []string{"consumer", "event_id"}, pgx.CopyFromSlice(len(items), func(i int) ([]any, error) {
			bytes += len(items[i].Message.Payload)
			return []any{consumer, items[i].Message.Metadata[event.IDKey]}, nil
		}))
		if bytes > 4<<20 || paused.Load() {
			wrong.Store(true)
		}
		return err
	}))
	s.consumeRoutes(pipeline.Config{}, consumer, handlers.ConsumerConfig{}, route)
	s.awaitMembers(consumer, 1)
	paused.Store(false)
	require.NoError(t, s.inbox.Resume(t.Context(), consumer, by, false))
	s.awaitCommitted(consumer, s.topic)
	s.requireOnceInOrder(consumer, len(all))
	require.False(t, wrong.Load())
	require.Less(t, s.transactions(consumer), 40)
}

func TestMiddlewareOfAConsumerSeesEachEventOfItsSlices(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 1)
	consumer := s.name("model")
	s.send(0, history(10, 1, 6)...)
	var seen atomic.Int32
	s.consumeRoutes(pipeline.Config{}, consumer, handlers.ConsumerConfig{Middleware: []message.HandlerMiddleware{
		func(h message.HandlerFunc) message.HandlerFunc {
			return func(msg *message.Message) ([]*message.Message, error) { seen.Add(1); return h(msg) }
		},
	}}, s.slicer(consumer, changedType, nil))
	s.awaitInbox(consumer, "done", 60)
	require.EqualValues(t, 60, seen.Load())
	require.NotEmpty(t, s.logs.Matching(func(line string) bool { return strings.Contains(line, "Slices are not filled") }))
}

func TestASliceWhoseHandlerEndsTheTransactionDoublesNothing(t *testing.T) {
	t.Parallel()
	for _, driver := range []string{"postgres", "pgx"} {
		for _, how := range []string{"Commit", "rollback"} {
			t.Run(driver+" "+how, func(t *testing.T) {
				t.Parallel()
				s := newSystem(t, 1)
				s.db = testkit.Open(t, driver, s.dsn)
				consumer := s.name("model")
				s.send(0, history(1, 1, 40)...)
				s.consumeRoutes(pipeline.Config{}, consumer, handlers.ConsumerConfig{},
					s.slicer(consumer, changedType, func(ctx context.Context, tx *sql.Tx, items []changeItem) error {
						if _, ok := itemWithID(items, "o0-v40"); !ok {
							return nil
						}
						if how == "Commit" {
							return tx.Commit()
						}
						if _, err := tx.ExecContext(ctx, "rollback"); err != nil {
							return err
						}
						return effectOfAll(ctx, tx, consumer, items) // commits by itself
					}))
				s.awaitCommitted(consumer, s.topic)
				s.requireOnceInOrder(consumer, 40)
				require.Equal(t, how == "rollback", len(s.dead(consumer)) > 0)
			})
		}
	}
}

func TestSlicesKeepTheIDsThatTheRoutersMiddlewareSupplies(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 1)
	consumer, all := s.name("model"), history(1, 1, 120)
	for i, msg := range all[30:] { // the first events of a partition are never in a slice
		msg.Metadata = []message.Metadata{
			{"_watermill_message_uuid": msg.UUID},
			{"_watermill_message_uuid": msg.UUID, "id": "7"},
			{"ce_specversion": "1.0", "ce_source": "s", "ce_type": changedType, "ce_id": "7", "ce_eventid": msg.UUID, "id": "7"},
		}[i%3]
		msg.Metadata[event.TypeKey], msg.Metadata[event.PartitionKeyKey] = changedType, "o0"
	}
	s.send(0, append(all, all...)...)
	p := s.pipeline(pipeline.Config{ConsumeOnly: true})
	p.Router().AddMiddleware(handlers.CloudEvents, middleware.IDFromUUID)
	require.NoError(t, p.Consume(consumer, handlers.ConsumerConfig{DebeziumRouter: true}, s.slicer(consumer, changedType, nil)))
	s.start(p)
	s.awaitCommitted(consumer, s.topic)
	s.requireOnceInOrder(consumer, len(all))
}
