//go:build gate

package again_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

const differs = "A follow-up differs"

func TestAFollowUpIsSentOnceAndLoggedIfItDiffers(t *testing.T) {
	t.Parallel()
	type payload func() []byte
	on := func(write func(ctx context.Context, tx *sql.Tx, p *pipeline.Pipeline, n int, body []byte) error) func(*fixture, *pipeline.Pipeline, payload) {
		return func(f *fixture, p *pipeline.Pipeline, body payload) {
			route := handlers.Event[int]{Topic: f.Topic, Type: "placed"}.On(func(ctx context.Context, tx *sql.Tx, n int) error { return write(ctx, tx, p, n, body()) })
			require.NoError(f.t, p.Consume(f.Consumer, handlers.ConsumerConfig{}, route))
			testkit.Run(f.t, p)
		}
	}
	invoiced := handlers.Event[[]byte]{Topic: "invoices", Type: "invoiced", Aggregate: "invoice", AggregateID: func([]byte) string { return "1" }}
	publish := func(ctx context.Context, p *pipeline.Pipeline, msg *message.Message) error {
		msg.SetContext(ctx)
		return p.Outbox().Publish("invoices", msg)
	}
	for name, start := range map[string]func(*fixture, *pipeline.Pipeline, payload){
		"declared": on(func(ctx context.Context, _ *sql.Tx, p *pipeline.Pipeline, _ int, body []byte) error {
			return invoiced.Publish(ctx, p.Outbox(), body)
		}),
		"with its own version": on(func(ctx context.Context, tx *sql.Tx, p *pipeline.Pipeline, _ int, body []byte) error {
			version, err := outbox.NextVersion(ctx, tx, "invoice", "1")
			if err != nil {
				return err
			}
			return publish(ctx, p, event.New("invoiced", body, event.Aggregate("invoice", "1", version)))
		}),
		"of event.FollowUp, while a query's rows are open": on(func(ctx context.Context, tx *sql.Tx, p *pipeline.Pipeline, _ int, body []byte) error {
			rows, err := tx.QueryContext(ctx, "select generate_series(1, 3)")
			if err != nil {
				return err
			}
			defer rows.Close()
			next := event.New("invoiced", body, event.FollowUp(ctx, "invoices"))
			if err := errors.Join(rows.Close(), rows.Err()); err != nil {
				return err
			}
			return p.Outbox().Publish("invoices", next)
		}),
		"with its own id": on(func(ctx context.Context, _ *sql.Tx, p *pipeline.Pipeline, n int, body []byte) error {
			return publish(ctx, p, event.New("invoiced", body, event.WithID(fmt.Sprint("invoice-", n))))
		}),
		"a timer that has fired": on(func(ctx context.Context, _ *sql.Tx, p *pipeline.Pipeline, n int, body []byte) error {
			return invoiced.Schedule(ctx, p.Outbox(), strconv.Itoa(n), time.Now().Add(-time.Minute), body)
		}),
		"returned": func(f *fixture, p *pipeline.Pipeline, body payload) {
			require.NoError(f.t, p.HandleWithEvents(f.Consumer, f.Topic, f.FollowUps, func(*message.Message) ([]*message.Message, error) {
				return []*message.Message{message.NewMessage(watermill.NewUUID(), body())}, nil
			}))
			testkit.Run(f.t, p)
		},
		"of event.New through Publisher": func(f *fixture, p *pipeline.Pipeline, body payload) {
			f.onRouter(p, handlers.ConsumerConfig{}, func(msg *message.Message) error {
				next := event.New("invoiced", body())
				next.SetContext(msg.Context())
				return p.Publisher().Publish(f.FollowUps, next)
			})
		},
		"through Publisher": func(f *fixture, p *pipeline.Pipeline, body payload) {
			f.onRouter(p, handlers.ConsumerConfig{}, func(msg *message.Message) error {
				return p.Publisher().Publish(f.FollowUps, message.NewMessageWithContext(msg.Context(), watermill.NewUUID(), body()))
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const followUps = "millrace.outbox where topic = 'invoices'"
			f, log := newFixture(t, 0), watermill.NewCaptureLogger()
			var release atomic.Int32
			start(f, f.pipeline(log), func() []byte { return fmt.Append(nil, release.Load()) })
			f.writeNumbers(3)
			f.awaitDone(3)
			f.await("count(*) = 3 from " + followUps)

			f.handleAgain(3)
			require.Empty(t, errorsWith(log, ""))
			release.Add(1)
			f.handleAgain(3)
			require.Len(t, errorsWith(log, differs), 3)
			require.Equal(testkit.Promise(t), 3, f.count(followUps))
			require.Zero(t, f.count("millrace.outbox_timer")+f.count("millrace.aggregate_version where version <> 3"))
		})
	}
}

func TestATakenIDStillFailsAnEventThatIsNotHandledAgain(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 0)
	p := f.pipeline(watermill.NopLogger{})
	route := handlers.Event[int]{Topic: f.Topic, Type: "placed"}.On(func(ctx context.Context, _ *sql.Tx, _ int) error {
		if _, parked := inbox.ReplayedFromContext(ctx); !parked {
			return event.RetryAfter(context.DeadlineExceeded, time.Millisecond)
		}
		msg := event.New("invoiced", nil, event.WithID("e1"))
		msg.SetContext(ctx)
		return event.Permanent(p.Outbox().Publish(f.FollowUps, msg))
	})
	require.NoError(t, p.Consume(f.Consumer, handlers.ConsumerConfig{}, route))
	testkit.Run(t, p)
	testkit.Exec(t, f.db, `insert into millrace.outbox (event_id, topic, event_type, payload, metadata)
		values ('e1', 'orders', 'placed', '1', '{"millrace_handled_again": "true"}')`)
	f.await("count(*) = 1 from millrace.inbox where state = 'dead' and last_error like '%in the outbox already%'")
}

func TestWithoutATransactionEventsRepeatInOrderAndSendTheirFollowUpsAgain(t *testing.T) {
	t.Parallel()
	const events = 30
	f, log := newFixture(t, 0), watermill.NewCaptureLogger()
	p := f.pipeline(log)
	f.onRouter(p, handlers.ConsumerConfig{NoTransaction: true}, func(msg *message.Message) error {
		n, err := strconv.Atoi(string(msg.Payload))
		if err == nil {
			err = note(msg.Context(), f.db, n)
		}
		if err != nil {
			return err
		}
		return p.Publisher().Publish(f.FollowUps, message.NewMessageWithContext(msg.Context(), watermill.NewUUID(), msg.Payload))
	})
	f.writeNumbers(events)
	f.awaitDone(events)
	f.handleAgain(events)
	require.Equal(testkit.Promise(t), 2*events, f.count("effect"))
	require.Equal(testkit.Promise(t), events, f.count("effect where seq = n + $1", events))
	require.Equal(t, 2*events, f.count("millrace.outbox where topic = 'invoices'"))
	require.Empty(t, errorsWith(log, ""))
	f.requireBalance()
}

func TestSeveralFollowUpsThatAreKnownByTheirUUIDsAreSentOnceAndLeaveNoGap(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 0)
	p := f.pipeline(watermill.NopLogger{})
	route := handlers.Event[int]{Topic: f.Topic, Type: "placed"}.On(func(ctx context.Context, tx *sql.Tx, _ int) error {
		var parts []*message.Message
		for _, uuid := range []string{"first", "second"} {
			version, err := outbox.NextVersion(ctx, tx, "invoice", "1")
			if err != nil {
				return err
			}
			msg := event.New("invoiced", nil, event.WithID(uuid), event.Aggregate("invoice", "1", version))
			delete(msg.Metadata, event.IDKey)
			parts = append(parts, event.InTx(ctx, msg, tx))
		}
		return p.Outbox().Publish(f.FollowUps, parts...)
	})
	require.NoError(t, p.Consume(f.Consumer, handlers.ConsumerConfig{}, route))
	testkit.Run(t, p)
	f.writeNumbers(1)
	f.awaitDone(1)
	f.handleAgain(1)
	require.Equal(testkit.Promise(t), 2, f.count("millrace.outbox where topic = 'invoices'"))
	require.Equal(t, 2, testkit.Scan[int](t, f.db, "select version from millrace.aggregate_version"))
}
