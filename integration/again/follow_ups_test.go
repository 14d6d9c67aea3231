package again_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

// writeNumbers writes events without keys, whose payloads are 1 to last.
func (f *fixture) writeNumbers(last int) {
	testkit.Exec(f.t, f.db, `insert into millrace.outbox (event_id, topic, event_type, payload)
		select 'e' || n, $1, 'placed', n::text::bytea from generate_series(1, $2::int) g(n) order by g.n`, f.Topic, last)
}

// onRouter runs a handler on a team's own router.
func (f *fixture) onRouter(p *pipeline.Pipeline, config handlers.ConsumerConfig, handler message.NoPublishHandlerFunc) {
	f.t.Helper()
	router, err := message.NewRouter(message.RouterConfig{}, watermill.NopLogger{})
	require.NoError(f.t, err)
	subscriber, err := p.SubscriberWith(f.Consumer, config)
	require.NoError(f.t, err)
	if !config.NoTransaction {
		router.AddMiddleware(p.Middleware)
	}
	router.AddConsumerHandler(f.Consumer, f.Topic, subscriber, handler)
	testkit.Run(f.t, p)
	testkit.Run(f.t, router)
}

func TestAFollowUpThatTheFaultyReleaseLeftOutIsSent(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 0)
	p := f.pipeline(watermill.NopLogger{})
	var mended atomic.Bool
	require.NoError(t, p.HandleWithEvents(f.Consumer, f.Topic, f.FollowUps, func(*message.Message) ([]*message.Message, error) {
		produced := []*message.Message{message.NewMessage("", []byte("first"))}
		if mended.Load() {
			produced = append(produced, message.NewMessage("", []byte("second")))
		}
		return produced, nil
	}))
	testkit.Run(t, p)
	f.writeNumbers(1)
	f.awaitDone(1)
	mended.Store(true)
	f.handleAgain(1)
	require.Equal(t, []string{"first", "second"},
		testkit.Column[string](t, f.db, "select encode(payload, 'escape') from millrace.outbox where topic = 'invoices' order by position"))
}

func TestFollowUpsMatchByTheirStoredTypesWhereverAFixAddsOne(t *testing.T) {
	t.Parallel()
	for _, way := range []string{"published", "returned"} {
		t.Run(way, func(t *testing.T) {
			t.Parallel()
			f, log := newFixture(t, 0), watermill.NewCaptureLogger()
			p := f.pipeline(log)
			var release atomic.Value
			require.NoError(t, p.HandleWithEvents(f.Consumer, f.Topic, f.FollowUps, func(msg *message.Message) (produced []*message.Message, _ error) {
				for body := range strings.FieldsSeq(fmt.Sprint(release.Load())) {
					next := message.NewMessageWithContext(msg.Context(), watermill.NewUUID(), []byte(body))
					next.Metadata["name"], _, _ = strings.Cut(body, "-")
					produced = append(produced, next)
				}
				if way == "returned" {
					return produced, nil
				}
				return nil, p.Publisher().Publish(f.FollowUps, produced...)
			}))
			release.Store("payment-1 mail payment-2")
			testkit.Run(t, p)
			f.writeNumbers(1)
			f.awaitDone(1)
			for _, next := range []string{"invoice payment-1 payment-2 mail", "mail payment-1 payment-2 payment-3 invoice"} {
				release.Store(next)
				f.handleAgain(1)
			}
			require.Equal(testkit.Promise(t), []string{"payment-1", "mail", "payment-2", "invoice", "payment-3"},
				testkit.Column[string](t, f.db, "select encode(payload, 'escape') from millrace.outbox where topic = 'invoices' order by position"))
			require.Empty(t, errorsWith(log, ""))
		})
	}
}
