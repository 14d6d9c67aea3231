package outbox_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/lenient"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
)

func TestALenientEventKeepsItsOrderAndItsDelay(t *testing.T) {
	t.Parallel()
	tx, _, last := openTx(t, testkit.Migrated(t), outbox.PublisherConfig{})
	publisher, err := outbox.NewContextPublisher(outbox.PublisherConfig{}, nil)
	require.NoError(t, err)
	aggregate := func(version string) message.Metadata {
		return message.Metadata{event.AggregateTypeKey: "order", event.AggregateIDKey: "7", event.AggregateVersionKey: version}
	}
	for id, c := range map[string]struct {
		metadata message.Metadata
		holds    string
	}{
		"past":        {message.Metadata{event.DeliverAtKey: "2000-01-01T00:00:00Z"}, "deliver_at is null"},
		"future":      {message.Metadata{event.DeliverAtKey: "2200-01-01T00:00:00Z"}, "deliver_at > now()"},
		"delayed":     {message.Metadata{delay.DelayedForKey: "1h"}, "deliver_at > now()"},
		"indexed":     {aggregate("1"), "partition_key = '7' and aggregate_version = 1"},
		"unindexed":   {aggregate("1"), "partition_key = '7' and aggregate_id is null"},
		"bad version": {aggregate("one"), "partition_key = '7' and aggregate_id is null"},
		"received":    {message.Metadata{header.ReceivedKey: "received"}, "metadata ->> 'millrace_received' is null"},
	} {
		msg := withMetadata(id, c.metadata)
		msg.Metadata[event.IDKey] = id
		written, _, err := lenient.WriterOf(publisher).WriteUntilConflict("orders", message.Messages{event.InTx(t.Context(), msg, tx)},
			lenient.Options{Unindexed: id == "unindexed"})
		require.NoError(t, err, id)
		require.Equal(t, 1, written, id)
		require.Equal(t, "true", last("("+c.holds+") is true"), id)
	}
}

// replacingKeys asks WithKeys for every key, as a pipeline's Publisher does.
type replacingKeys struct{ message.Publisher }

func (replacingKeys) ReplacesKeys() {}

func TestTheKeyFunctionReplacesACopiedKeyIfThePublisherAsks(t *testing.T) {
	t.Parallel()
	_, bound, last := openTx(t, testkit.Migrated(t), outbox.PublisherConfig{})
	keyed := outbox.WithKeys(replacingKeys{bound}, topicAndOrder)
	for id, publisher := range map[string]message.Publisher{"plain": keyed, "wrapped": wrapped(keyed)} {
		require.NoError(t, publisher.Publish("orders", withMetadata(id, message.Metadata{event.PartitionKeyKey: "copied", "order": "7"})))
		require.Equal(t, "orders/7", last("partition_key"), id)
	}
}
