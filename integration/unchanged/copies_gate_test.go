//go:build gate

package unchanged_test

import (
	"testing"

	wmiddleware "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/erasure"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestAnErasedEventIsNotHandled(t *testing.T) {
	onBothBrokers(t, func(t *testing.T, s *service) {
		r := s.start(handlers.ConsumerConfig{}, nil)
		s.write("a-0")
		s.awaitRows("done", 1)
		r.stop()
		s.backlog("a-1", "a-2")
		_, err := erasure.Erase(t.Context(), s.db, erasure.Request{EventIDs: []string{"a-1"}, Discard: true}, operator)
		require.NoError(t, err)
		if brokers := s.config.Brokers; brokers != nil { // somebody puts it back from a poison topic
			testkit.Produce(t, record(s.topic, "a-1", "a-1", event.IDKey, "a-1", wmiddleware.PoisonedTopicKey, s.topic))
		}
		s.write("a-3")
		s.start(handlers.ConsumerConfig{}, nil)
		s.awaitRows("done", 3)
		require.Equal(testkit.Promise(t), []string{"a-0", "a-2", "a-3"}, s.seen())
	})
}
