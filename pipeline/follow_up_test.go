package pipeline_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pgxtx"
	"github.com/millrace-go/millrace/pipeline"
)

func oneKey(string, *message.Message) (string, error) { return "key", nil }

func TestAfterPublishAFollowUpHasItsStoredID(t *testing.T) {
	t.Parallel()
	_, dsn := testkit.MigratedDatabase(t)
	s := newSenderOn(t, testkit.Open(t, "pgx", dsn), pipeline.Config{Broker: pipeline.Postgres})
	_, err := middleware.Dedup{DB: s.db, Consumer: "billing", DeriveEventIDs: true}.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		ctx := msg.Context()
		tx, _ := event.TxFromContext(ctx)
		native, err := pgxtx.FromContext(ctx)
		require.NoError(t, err)
		bound, err := outbox.NewPublisher(tx, outbox.PublisherConfig{}, nil)
		boundToPGX, errOfPGX := pgxtx.NewPublisher(native, outbox.PublisherConfig{}, nil)
		require.NoError(t, errors.Join(err, errOfPGX))
		for name, publisher := range map[string]message.Publisher{
			"Outbox": s.Outbox(), "Publisher": s.Publisher(), "NewPublisher": bound, "pgxtx.NewPublisher": boundToPGX,
			"WithTx and WithKeys": outbox.WithTx(outbox.WithKeys(s.Publisher(), oneKey), tx),
			"pgxtx.WithTx":        pgxtx.WithTx(s.Publisher(), native),
			"WithEventIDs":        outbox.WithEventIDs(s.Outbox()),
		} {
			followUp := event.InTx(ctx, event.New(name, nil), tx)
			generated := followUp.UUID
			require.NoError(t, publisher.Publish("invoices", followUp), name)
			var stored string
			require.NoError(t, tx.QueryRowContext(ctx, "select event_id from millrace.outbox where event_type = $1", name).Scan(&stored))
			assert.NotEqual(t, generated, stored, name)
			assert.Equal(t, []string{stored, stored}, []string{followUp.UUID, followUp.Metadata[event.IDKey]}, name)
		}

		timer := event.InTx(ctx, event.New("reminder", nil), tx)
		require.NoError(t, s.Outbox().Schedule("invoices", "key", time.Now().Add(time.Hour), timer))
		assert.Equal(t, testkit.Scan[string](t, tx, "select event_id from millrace.outbox_timer"), timer.UUID)

		// With an event_id, a second Publish of this message would be dropped as a duplicate.
		withoutID := plain(ctx, "twice")
		s.publish("plain", withoutID)
		assert.True(t, withoutID.Equals(plain(ctx, "twice")))
		return nil, nil
	})(event.New("order.paid", nil))
	require.NoError(t, err)
}

func TestHandleNeedsNoSettingForTheDatabasesLevelAndTheTenant(t *testing.T) {
	t.Parallel()
	_, dsn := testkit.MigratedDatabase(t)
	s := newSenderOn(t, testkit.Open(t, "pgx", dsn+"&default_transaction_isolation=serializable"), pipeline.Config{Broker: pipeline.Postgres})
	require.NoError(t, s.Handle("billing", "orders", func(msg *message.Message) error {
		var level []byte
		tx, _ := event.TxFromContext(msg.Context())
		if err := tx.QueryRow("show transaction_isolation").Scan(&level); err != nil {
			return err
		}
		return s.Outbox().Publish("invoices", event.InTx(msg.Context(), event.New("invoice.made", level), tx))
	}))
	s.publish("orders", event.New("order.paid", nil, event.Tenant("acme")))
	testkit.Run(t, s)
	testkit.Eventually(t, func() bool { return len(s.column("topic")) == 2 }, patience, 20*time.Millisecond)
	require.Equal(t, "acme serializable", s.column("concat(tenant, ' ', encode(payload, 'escape'))")[1])
}

func TestUnderNewAnIDThatAHandlerHasReadBeforePublishNamesItsEvent(t *testing.T) {
	t.Parallel()
	s := newSender(t, pipeline.Config{Broker: pipeline.Postgres})
	require.NoError(t, s.HandleWithEvents("billing", "orders", "invoices", func(msg *message.Message) ([]*message.Message, error) {
		published, returned := event.New("invoice.made", nil), event.New("invoice.sent", nil)
		published.Payload, returned.Payload = []byte(published.UUID), []byte(returned.UUID)
		published.SetContext(msg.Context())
		return []*message.Message{returned}, s.Outbox().Publish("invoices", published)
	}))
	s.publish("orders", plain(t.Context(), "order"))
	testkit.Run(t, s)
	testkit.Eventually(t, func() bool { return len(s.column("topic")) == 3 }, patience, 20*time.Millisecond)
	require.Equal(testkit.Promise(t), s.payloads()[1:], s.column("event_id")[1:])
}

func TestAPublishedFollowUpCanBeCopiedIntoAnIndependentTransaction(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	events := idle(t, db, pipeline.Config{Broker: pipeline.Postgres}).Outbox()
	_, err := middleware.Dedup{DB: db, Consumer: "billing", DeriveEventIDs: true}.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		followUp := event.New("invoice.made", nil)
		followUp.SetContext(msg.Context())
		require.NoError(t, events.Publish("invoices", followUp))
		stored := followUp.UUID
		err := outbox.IndependentTx(msg.Context(), db, func(ctx context.Context, tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, "set local lock_timeout = '5s'") // under the same id, it would wait for the handler's transaction
			followUp.SetContext(ctx)
			return errors.Join(err, events.Publish("audit", followUp))
		})
		require.Equal(t, stored, followUp.UUID)
		return nil, err
	})(event.New("order.paid", nil))
	require.NoError(t, err)
	require.Equal(testkit.Promise(t), []string{"audit", "invoices"}, testkit.Column[string](t, db, "select topic from millrace.outbox order by 1"))
}

func TestAPublishedFollowUpStaysOneEventAndCanBeCopiedForAnAudit(t *testing.T) {
	t.Parallel()
	s := newSender(t, pipeline.Config{Broker: pipeline.Postgres})
	_, err := middleware.Dedup{DB: s.db, Consumer: "billing", DeriveEventIDs: true}.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		followUp := event.New("invoice.made", nil)
		followUp.SetContext(msg.Context())
		s.publish("invoices", followUp)
		s.publish("invoices", followUp)
		return nil, outbox.IndependentTx(msg.Context(), s.db, func(ctx context.Context, tx *sql.Tx) error {
			return s.Publisher().Publish("audit", event.InTx(ctx, followUp.Copy(), tx)) // under the same id, it would wait for the handler
		})
	})(event.New("order.paid", nil))
	require.NoError(t, err)
	require.Equal(testkit.Promise(t), []string{"invoices", "audit"}, s.column("topic"))
}
