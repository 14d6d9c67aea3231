package unchanged_test

import (
	"bytes"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/IBM/sarama"
	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

var errAway = errors.New("the registry is away")

// registry is an Unmarshaler that removes the frame "#". It writes into its record, and refuses "garbage".
type registry struct{ failure atomic.Pointer[error] }

func (s *service) withRegistry(failure error) *registry {
	r := new(registry)
	r.failure.Store(&failure)
	s.config.Subscriber.Unmarshaler = r
	return r
}

func (r *registry) Unmarshal(record *sarama.ConsumerMessage) (*message.Message, error) {
	payload := bytes.Clone(bytes.TrimPrefix(record.Value, []byte("#")))
	clear(record.Value)
	if failure := r.failure.Load(); failure != nil {
		return nil, *failure
	}
	if string(payload) == "garbage" {
		return nil, event.Permanent(event.RetryAfter(errors.New("no such schema"), tick))
	}
	record.Value = payload
	return wkafka.DefaultMarshaler{}.Unmarshal(record)
}

func TestAReplayThatDecodesRecognisesTheSameCopiesAsADelivery(t *testing.T) {
	t.Parallel()
	s := newService(t, "kafka")
	schemas := s.withRegistry(errAway)
	for range 2 {
		testkit.Produce(t, record(s.topic, "1", "#poison", event.IDKey, "1", "topic_poisoned", "orders"),
			record(s.topic, "2", "#dead letter", event.IDKey, "dlq:mail:2:1", event.OriginalIDKey, "2", "topic_poisoned", "orders", "consumer_poisoned", "mail"))
	}
	firstStage(s, quickPark(), nil)
	s.awaitRows("dead", 4)
	schemas.failure.Store(nil)
	for _, id := range testkit.Column[string](t, s.db, "select event_id from millrace.inbox order by kafka_offset") {
		require.NoError(t, s.store.Replay(t.Context(), s.name, id, operator))
	}
	s.awaitRows("done", 6) // two events have got rows of their own
	require.ElementsMatch(testkit.Promise(t), []string{"poison", "poison", "dead letter"}, s.seen())
}
