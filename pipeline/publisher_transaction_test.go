package pipeline_test

import (
	"database/sql"
	"errors"
	"testing"

	"github.com/ThreeDotsLabs/watermill/components/forwarder"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pgxtx"
	"github.com/millrace-go/millrace/pipeline"
)

// ownTxPublisher is the wrapper that users' programs have copied.
type ownTxPublisher struct {
	message.Publisher
	Tx *sql.Tx
}

func (p ownTxPublisher) Publish(topic string, messages ...*message.Message) error {
	copies := make([]*message.Message, len(messages))
	for i, msg := range messages {
		copies[i] = event.InTx(msg.Context(), msg.Copy(), p.Tx)
	}
	return p.Publisher.Publish(topic, copies...)
}

type publisherOnTx struct {
	message.Publisher
	commit, rollback func() error
}

func beginWith(t *testing.T, way string, p *pipeline.Pipeline, publisher message.Publisher) publisherOnTx {
	t.Helper()
	ctx := t.Context()
	if way == "pgxtx" {
		tx, err := p.Pool().Begin(ctx)
		require.NoError(t, err)
		return publisherOnTx{pgxtx.WithTx(publisher, tx), func() error { return tx.Commit(ctx) }, func() error { return tx.Rollback(ctx) }}
	}
	tx, err := p.DB().BeginTx(ctx, nil)
	require.NoError(t, err)
	if way == "own" {
		return publisherOnTx{ownTxPublisher{publisher, tx}, tx.Commit, tx.Rollback}
	}
	return publisherOnTx{outbox.WithTx(publisher, tx), tx.Commit, tx.Rollback}
}

func TestWithTxAndAUsersOwnWrapperWriteOnlyInTheirTransaction(t *testing.T) {
	t.Parallel()
	for _, way := range []string{"outbox", "pgxtx", "own"} {
		t.Run(way, func(t *testing.T) {
			t.Parallel()
			p, msg := openOnKafka(t), plain(t.Context(), "order")
			keyed := outbox.WithKeys(p.Publisher(), func(string, *message.Message) (string, error) { return "7", nil })

			tx := beginWith(t, way, p, keyed)
			require.NoError(t, tx.Publish("undone", msg))
			require.NoError(t, tx.rollback())

			tx = beginWith(t, way, p, keyed)
			require.NoError(t, tx.Publish("direct", msg))
			require.NoError(t, forwarder.NewPublisher(tx, forwarder.PublisherConfig{}).Publish("forwarded", msg))
			require.NoError(t, tx.commit())
			require.Error(t, tx.Publish("too-late", msg))

			require.NoError(t, keyed.Publish("reused", msg), "the message has kept an ended transaction")
			require.Equal(t, []string{"direct 7", "forwarded 7", "reused 7"},
				testkit.Column[string](t, p.DB(), "select topic || ' ' || partition_key from millrace.outbox order by position"))
		})
	}
}

func TestWithTxRefusesNilAndLeavesTheSharedPublisherOpen(t *testing.T) {
	t.Parallel()
	p, msg := openOnKafka(t), plain(t.Context(), "order")
	require.ErrorIs(t, outbox.WithTx(p.Publisher(), nil).Publish("orders", msg), outbox.ErrNoTx)
	require.ErrorIs(t, pgxtx.WithTx(p.Publisher(), nil).Publish("orders", msg), outbox.ErrNoTx)
	for _, way := range []string{"outbox", "pgxtx"} {
		tx := beginWith(t, way, p, failsToClose{p.Outbox()})
		require.NoError(t, tx.Close())
		require.NoError(t, tx.Publish("orders", msg))
		require.Error(t, tx.Publish("orders", nil))
		require.NoError(t, tx.rollback())
	}
	require.Empty(t, testkit.Column[string](t, p.DB(), "select topic from millrace.outbox"))
}

type failsToClose struct{ message.Publisher }

func (failsToClose) Close() error { return errors.New("the shared publisher was closed") }
