package erasure_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/pipeline"
)

func TestEventsWithoutAVersionOfTheirOwnAreErased(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	p, err := pipeline.New(r.db, pipeline.Config{Broker: pipeline.Postgres}, nil)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, p.Close()) })
	for _, e := range []struct{ aggregateType, id, name string }{{"customer", "42", secret}, {"customer", "43", other}, {"order", "42", other}} {
		for _, version := range []string{"1", "1", "", "v2"} {
			msg := message.NewMessage("", []byte(e.name))
			msg.Metadata = message.Metadata{event.AggregateTypeKey: e.aggregateType, event.AggregateIDKey: e.id}
			if version != "" {
				msg.Metadata[event.AggregateVersionKey] = version
			}
			require.NoError(t, p.Publisher().Publish("customers", msg))
		}
	}
	r.send()
	require.Len(t, r.erase(customer).EventIDs, 4)
	require.Empty(t, r.holders(secret))
	require.Equal(t, "8", r.text("select count(payload) from millrace.outbox"))
}
