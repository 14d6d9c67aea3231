//go:build gate

package delivery_test

import (
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/consumer/activity"
)

func TestASlowNeighbourExcusesNoEndlessNack(t *testing.T) {
	t.Parallel()
	for name, begin := range map[string]func(*watched) (nackOnce func()){
		"without a transaction": func(w *watched) func() { return func() { w.deliver(w.e1(), nacking) } },
		"before any attempt":    func(w *watched) func() { return func() { w.pass(w.e1(), nacking) } },
		"in a transaction": func(w *watched) func() {
			w.wrap = func(message.HandlerFunc) message.HandlerFunc {
				return func(msg *message.Message) ([]*message.Message, error) {
					msg.Nack()
					return nil, nil
				}
			}
			consumer := w.start(placed)
			return func() { answerOf(consumer, w.e1()) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWatched(t)
			nackOnce := begin(w)
			nackOnce()
			spans, nacked := w.config.Activity, time.Now()
			defer spans.Run(activity.Event{Partition: 1}, time.Hour).End()
			require.Eventually(t, func() bool { return spans.BusyUntil(topic, 1).After(nacked) }, 30*time.Second, 50*time.Millisecond)
			nackOnce()
			require.False(t, spans.BusyUntil(topic, 0).After(nacked))
		})
	}
}
