//go:build gate

package unchanged_test

import (
	"errors"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	wmiddleware "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/erasure"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

// Both handlers have asked the inbox before either event has a row.
func TestOneIDOnTwoTopicsAtTheSameTime(t *testing.T) {
	t.Parallel()
	for name, fails := range map[string]bool{"both succeed": false, "one is parked": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, sms := newService(t, "kafka"), testkit.Topic(t, 1)
			own := handlers.ConsumerConfig{Park: &middleware.Park{MaxRounds: 3, MinDelay: tick}, Retry: &middleware.Retry{MaxRetries: middleware.NoRetries}}
			holdMail, mailRuns, releaseMail := holdAt(t, "text")
			holdSMS, smsRuns, releaseSMS := holdAt(t, "text")
			var once sync.Once
			r := s.replica()
			s.handle(r, s.topic, own, holdMail)
			s.handle(r, sms, own, func(msg *message.Message) error {
				err := holdSMS(msg)
				if fails {
					once.Do(func() { err = errors.New("not yet") })
				}
				return err
			})
			s.run(r)
			testkit.Produce(t, record(s.topic, "1", "text", event.IDKey, "1"), record(sms, "1", "text", event.IDKey, "1"))
			await(t, mailRuns, "the mail's handler runs")
			await(t, smsRuns, "the other handler runs")
			releaseMail()
			s.awaitRows("done", 1)
			releaseSMS()
			s.awaitRows("done", 2)
			require.Len(testkit.Promise(t), s.seen(), map[bool]int{false: 2, true: 3}[fails])
		})
	}
}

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
