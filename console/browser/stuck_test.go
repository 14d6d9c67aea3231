//go:build full

package browser_test

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestAStuckEventIsFoundSetAsideAndReplayed(t *testing.T) {
	t.Parallel()
	const hostile = `<img id=planted src=x> has no price`
	s, name := newShop(t), testkit.Group(t)
	subscriber, err := s.pipeline.SubscriberWith(name, handlers.ConsumerConfig{NoTransaction: true})
	require.NoError(t, err)
	var mended atomic.Bool
	router := message.NewDefaultRouter(nil)
	router.AddMiddleware(s.pipeline.Middleware)
	router.AddConsumerHandler("quote", s.topic, subscriber, func(msg *message.Message) error {
		if strings.Contains(string(msg.Payload), "XTS") && !mended.Load() {
			return errors.New(hostile)
		}
		return nil
	})
	testkit.Run(t, router)
	id, done := s.place("4711", "XTS"), "millrace.inbox where state = 'done' and consumer = '"+name+"'"
	s.place("4711", "EUR")
	s.await(1, "millrace.inbox_stuck")
	asText := func(selector string) {
		s.see(selector, hostile)
		require.False(t, s.page.MustHas("#planted"))
	}

	s.open("/viewer/event?id=" + id)
	asText("#stuck")
	require.False(t, s.page.MustHas("[href*=dlq-set-aside]"))
	s.open("/operator")
	s.see(".verdict", "keeps nacking event "+id)
	s.press(".verdict [href*=failures]")
	asText("#stuck")
	s.press("[href*=dlq-set-aside]")
	asText("td")
	s.confirmOnce("no such currency")
	s.await(1, done)
	s.await(0, "millrace.outbox where topic like '%.dlq'")

	mended.Store(true)
	s.open("/operator/event?id=" + id)
	asText("pre")
	s.see(".line", "by ann: no such currency")
	s.press("[href*=dlq-replay]")
	s.confirm("the price is there")
	s.await(2, done)
}
