package outbox_test

import (
	"bytes"
	"database/sql"
	"encoding/gob"
	"errors"
	"fmt"
	"testing"
	"time"

	wsql "github.com/ThreeDotsLabs/watermill-sql/v3/pkg/sql"
	wsql4 "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/components/forwarder"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/outbox/sqlv4"
)

func topicAndOrder(topic string, msg *message.Message) (string, error) {
	return topic + "/" + msg.Metadata.Get("order"), nil
}

func wrapped(p message.Publisher) message.Publisher {
	return forwarder.NewPublisher(p, forwarder.PublisherConfig{ForwarderTopic: "to_forward"})
}

// openTx returns a transaction that is rolled back, a publisher in it, and a function that evaluates an expression on its last event.
func openTx(t *testing.T, db *sql.DB, config outbox.PublisherConfig) (*sql.Tx, *outbox.Publisher, func(string) string) {
	t.Helper()
	tx, err := db.Begin()
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, tx.Rollback()) })
	p, err := outbox.NewPublisher(tx, config, nil)
	require.NoError(t, err)
	return tx, p, func(expression string) string {
		return testkit.Scan[string](t, tx, "select "+expression+" from millrace.outbox order by position desc limit 1")
	}
}

func TestAForgottenWrapperWritesTheEventAndNotItsEnvelope(t *testing.T) {
	t.Parallel()
	tx, bound, last := openTx(t, testkit.Migrated(t), outbox.PublisherConfig{})
	byContext, err := outbox.NewContextPublisher(outbox.PublisherConfig{}, nil)
	require.NoError(t, err)
	v3, err := wsql.NewPublisher(tx, wsql.PublisherConfig{SchemaAdapter: outbox.SchemaAdapter{}}, nil)
	require.NoError(t, err)
	v4, err := wsql4.NewPublisher(wsql4.TxFromStdSQL(tx), wsql4.PublisherConfig{SchemaAdapter: sqlv4.SchemaAdapter{}}, nil)
	require.NoError(t, err)
	const row = "concat_ws(' ', event_id, topic, partition_key, convert_from(payload, 'UTF8'))"
	for name, p := range map[string]message.Publisher{"bound": bound, "context": byContext, "v3": v3, "v4": v4} {
		paid := event.InTx(t.Context(), event.New("order.paid", []byte("paid"), event.Aggregate("order", name, 1)), tx)
		require.NoError(t, wrapped(p).Publish("orders", event.InTx(t.Context(), message.NewMessage("", nil), tx), paid))
		require.Equal(t, paid.UUID+" orders "+name+" paid", last(row))

		for i, keyed := range []message.Publisher{outbox.WithKeys(wrapped(p), topicAndOrder), wrapped(outbox.WithKeys(p, topicAndOrder))} {
			msg := event.InTx(t.Context(), message.NewMessage(fmt.Sprint(name, i), []byte("plain")), tx)
			msg.Metadata.Set("order", "7")
			require.NoError(t, keyed.Publish("orders", msg))
			require.Equal(t, msg.UUID+" orders orders/7 plain", last(row))
			require.Len(t, msg.Metadata, 1)
		}
	}
	require.Equal(t, "16", last("count(*) filter (where topic = 'orders') over ()"))

	delayed, err := delay.NewPublisher(bound, delay.PublisherConfig{})
	require.NoError(t, err)
	require.NoError(t, wrapped(delayed).Publish("orders", message.NewMessageWithContext(delay.WithContext(t.Context(), delay.For(time.Hour)), "late", nil)))
	require.Equal(t, "true", last("deliver_at > now()"))

	noKey := errors.New("no key")
	failing := outbox.WithKeys(bound, func(string, *message.Message) (string, error) { return "", noKey })
	require.ErrorIs(t, failing.Publish("orders", event.New("a", nil)), noKey)
	require.NoError(t, failing.Publish("orders", event.New("a", nil, event.PartitionKey("own"))))
	require.ErrorIs(t, failing.Publish("orders", nil), event.ErrInvalid)
}

type gobMarshaler struct{ forwarder.Marshaler }

func (gobMarshaler) Marshal(v any) ([]byte, error) {
	var b bytes.Buffer
	err := gob.NewEncoder(&b).Encode(v)
	return b.Bytes(), err
}

func TestAnEnvelopeThatIsNotJSONIsRefusedWithItsLine(t *testing.T) {
	_, p, _ := openTx(t, testkit.Migrated(t), outbox.PublisherConfig{})
	wrapper := forwarder.NewPublisher(p, forwarder.PublisherConfig{ForwarderTopic: "to_forward", Marshaler: gobMarshaler{}})
	err := wrapper.Publish("orders", message.NewMessage("1", nil))
	require.ErrorIs(t, err, event.ErrInvalid)
	require.Regexp(t, `write_envelope_test.go:\d+ .*remove Marshaler`, err.Error())
	require.NoError(t, p.Publish("forwarder_topic", message.NewMessage("2", []byte("DestinationTopic"))), "no wrapper is involved")
}

func TestEnvelopesStayClosedOnRequestOrInAnEvent(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	_, keeping, last := openTx(t, db, outbox.PublisherConfig{KeepEnvelopes: true})
	require.NoError(t, wrapped(keeping).Publish("orders", message.NewMessage("1", nil)))
	require.Equal(t, "to_forward", last("topic"))
	envelope := []byte(last("payload"))

	_, p, last := openTx(t, db, outbox.PublisherConfig{})
	require.NoError(t, p.Publish("audit", event.New("envelope.seen", envelope)))
	require.Equal(t, "audit", last("topic"))
	require.ErrorContains(t, p.Publish("forwarder_topic", event.New("a", nil), message.NewMessage("2", envelope)), "one call for each destination")
}
