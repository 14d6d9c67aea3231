package pipeline_test

import (
	"context"
	"database/sql"
	"errors"
	"maps"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	stock "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

// sendingInBothModes runs a test with a handler's transaction, and without one.
func sendingInBothModes(t *testing.T, test func(t *testing.T, s *sender, config handlers.ConsumerConfig)) {
	for name, noTx := range map[string]bool{"transaction": false, "NoTransaction": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, newSender(t, pipeline.Config{Broker: pipeline.Postgres}), handlers.ConsumerConfig{NoTransaction: noTx})
		})
	}
}

// handleOrder gives the handler the event "order", which "cart" has caused, and waits until the inbox has it as done. Pairs of key and
// value replace the event's metadata.
func (s *sender) handleOrder(config handlers.ConsumerConfig, handler message.NoPublishHandlerFunc, pairs ...string) {
	s.t.Helper()
	router, err := message.NewRouter(message.RouterConfig{}, nil)
	require.NoError(s.t, err)
	orders, err := s.SubscriberWith("billing", config)
	require.NoError(s.t, err)
	router.AddMiddleware(s.Middleware)
	router.AddConsumerHandler("bill", "orders", orders, handler)
	s.publish("orders", plain(s.t.Context(), "order", append([]string{
		event.IDKey, "order", event.CausationIDKey, "cart", event.TenantKey, "acme", event.CorrelationIDKey, "request", event.TraceparentKey, "trace",
	}, pairs...)...))
	testkit.Run(s.t, s)
	testkit.Run(s.t, router)
	testkit.Eventually(s.t, func() bool {
		return testkit.Scan[int](s.t, s.db, "select count(*) from millrace.inbox where state = 'done'") == 1
	}, patience, 20*time.Millisecond)
}

// lineage returns cause, tenant, correlation id and trace of a topic's events.
func (s *sender) lineage(topic string) []string {
	s.t.Helper()
	return testkit.Column[string](s.t, s.db, `
		select concat_ws(' ', metadata ->> 'causation_id', nullif(tenant, ''), metadata ->> 'correlation_id', metadata ->> 'traceparent')
		  from millrace.outbox where topic = $1 order by position`, topic)
}

func TestAFollowUpNamesItsCauseAndKeepsItsOwnValues(t *testing.T) {
	t.Parallel()
	sendingInBothModes(t, func(t *testing.T, s *sender, config handlers.ConsumerConfig) {
		s.handleOrder(config, func(msg *message.Message) error {
			ctx := msg.Context()
			bare, withoutID := plain(ctx, "bare"), msg.CopyWithContext()
			delete(withoutID.Metadata, event.IDKey)
			before := maps.Clone(bare.Metadata)
			err := s.Publisher().Publish("invoices", bare, msg.CopyWithContext(), withoutID,
				plain(ctx, "own", event.CausationIDKey, "a", event.TenantKey, "b", event.CorrelationIDKey, "c", event.TraceparentKey, "d"),
				event.New("compensation", nil, event.FollowUp(ctx, "invoices"), event.CausedBy("cart"), event.Tenant("")))
			assert.Equal(t, before, bare.Metadata)
			return err
		})
		const inherited = "order acme request trace"
		require.Equal(t, []string{inherited, inherited, inherited, "a b c d", "cart request trace"}, s.lineage("invoices"))
	})
}

func TestAPoisonCopyIsNoFollowUp(t *testing.T) {
	t.Parallel()
	s := newSender(t, pipeline.Config{Broker: pipeline.Postgres})
	poisonQueue, err := stock.PoisonQueue(s.Publisher(), "poison")
	require.NoError(t, err)
	failing := poisonQueue(func(*message.Message) ([]*message.Message, error) { return nil, errors.New("broken") })
	s.handleOrder(handlers.ConsumerConfig{NoTransaction: true}, func(msg *message.Message) error {
		_, err := failing(msg)
		return err
	})
	require.Equal(t, []string{"cart acme request trace"}, s.lineage("poison"))
}

func TestARequeuedMessageIsNoFollowUpUnlikeAMessageWithItsMetadata(t *testing.T) {
	t.Parallel()
	sendingInBothModes(t, func(t *testing.T, s *sender, config handlers.ConsumerConfig) {
		s.handleOrder(config, func(msg *message.Message) error {
			followUp := message.NewMessageWithContext(msg.Context(), "another", []byte("another"))
			followUp.Metadata = maps.Clone(msg.Metadata)
			return s.Publisher().Publish("invoices", msg, followUp)
		}, header.PoisonedTopicKey, "invoices")
		require.Equal(t, []string{"cart acme request trace", "order acme request trace"}, s.lineage("invoices"))
	})
}

func TestABinaryCorrelationIDThatAHandlerPassesOnKeepsItsBytes(t *testing.T) {
	t.Parallel()
	sendingInBothModes(t, func(t *testing.T, s *sender, config handlers.ConsumerConfig) {
		s.handleOrder(config, func(msg *message.Message) error {
			return s.Publisher().Publish("invoices", msg.CopyWithContext())
		}, event.CorrelationIDKey, "\xff")
		encoded := `["correlation_id"]`
		require.Equal(t, []string{encoded, encoded}, s.column("coalesce(metadata ->> '"+header.BinaryKey+"', '')"))
	})
}

func TestAGoroutineThatOutlivesItsHandlerStillNamesTheCause(t *testing.T) {
	t.Parallel()
	sendingInBothModes(t, func(t *testing.T, s *sender, config handlers.ConsumerConfig) {
		contexts := make(chan context.Context, 1)
		s.handleOrder(config, func(msg *message.Message) error {
			contexts <- context.WithoutCancel(msg.Context())
			return nil
		})
		require.NoError(t, outbox.IndependentTx(testkit.Receive(t, contexts), s.db, func(ctx context.Context, _ *sql.Tx) error {
			return s.Outbox().Publish("invoices", event.New("late", nil, event.FollowUp(ctx, "invoices")))
		}))
		s.publish("invoices", plain(t.Context(), "unrelated"))
		require.Equal(t, []string{"order acme request trace", ""}, s.lineage("invoices"))
	})
}

func TestFollowUpGivesAtOnceTheIDThatPublishWouldDerive(t *testing.T) {
	t.Parallel()
	s := newSender(t, pipeline.Config{Broker: pipeline.Postgres})
	// Each run handles the same event, as after a restore. Only the events that early selects have the attribute.
	run := func(derive bool, early ...bool) (read, stored []string) {
		testkit.Exec(t, s.db, "delete from millrace.inbox; delete from millrace.outbox")
		dedup := middleware.Dedup{DB: s.db, Consumer: "billing", DeriveEventIDs: derive, Outbox: s.Outbox(), OutboxTopic: "invoices"}
		_, err := dedup.Middleware(func(msg *message.Message) ([]*message.Message, error) {
			next := func(topic string) *message.Message {
				attribute := func(made *message.Message) { made.SetContext(msg.Context()) }
				if early[len(read)] {
					attribute = event.FollowUp(msg.Context(), topic)
				}
				made := event.New("invoice.made", nil, attribute)
				read = append(read, made.UUID)
				return made
			}
			s.publish("invoices", next("invoices"))
			s.publish("mails", next("mails"))
			require.NoError(t, s.Outbox().Publish("invoices", next("invoices")))
			return []*message.Message{next("invoices")}, nil
		})(event.New("order.paid", nil, event.WithID("order")))
		require.NoError(t, err)
		return read, s.column("event_id")
	}
	_, derived := run(true, false, false, false, false)
	require.Len(t, derived, 4)
	for _, derive := range []bool{true, false} {
		read, stored := run(derive, true, true, true, true)
		require.Equal(testkit.Promise(t), derived, stored)
		require.Equal(t, stored, read)
	}
	_, mixed := run(true, true, false, false, true)
	require.Equal(testkit.Promise(t), derived, mixed)
}

func TestFollowUpKeepsAChosenIDAndDerivesNoneOutsideAHandlersTransaction(t *testing.T) {
	t.Parallel()
	sendingInBothModes(t, func(t *testing.T, s *sender, config handlers.ConsumerConfig) {
		read := make(chan string, 2)
		s.handleOrder(config, func(msg *message.Message) error {
			chosen := event.New("x", nil, event.WithID("chosen"), event.FollowUp(msg.Context(), "invoices"))
			assert.Equal(t, "chosen", chosen.UUID)
			return outbox.IndependentTx(msg.Context(), s.db, func(ctx context.Context, _ *sql.Tx) error {
				independent := event.New("x", nil, event.FollowUp(ctx, "invoices"))
				read <- independent.UUID
				return s.Publisher().Publish("invoices", independent)
			})
		})
		require.Equal(t, []string{"order", testkit.Receive(t, read)}, s.column("event_id"))
	})
}
