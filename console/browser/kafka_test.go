//go:build full

package browser_test

import (
	"testing"

	"github.com/millrace-go/millrace/internal/tools/service"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestAConsumerOnApacheKafkaIsPausedAndResumed(t *testing.T) {
	t.Parallel()
	brokers := testkit.StartKafkaAs(t, service.KafkaConfig{Real: true}).Brokers()
	testkit.MakeTopic(t, brokers, "orders", 3)
	s := openShop(t, brokers, "orders", "billing")
	s.place("1", "EUR")
	s.await(1, "invoice")
	s.open("/operator/consumers")
	s.press("[href*=consumer-pause]")
	s.confirm("a bad deploy")
	// A process notices a pause within 3 s, so the test waits for a page that was read after that.
	s.see("tr.part", `Paused by ann, (?:[4-9]|\d\d+) s ago|min ago`)

	id := s.place("2", "EUR")
	s.place("2", "CHF")
	s.await(3, "millrace.outbox_status where sent_at is not null")
	s.see("td[data-label='Behind by']", "^2$")
	s.open("/operator/event?id=" + id)
	s.see(".awaited", "No result from billing, because ann has paused it: a bad deploy")
	s.await(1, "invoice")

	s.press(".awaited [href=consumers]")
	s.press("[href*=consumer-resume]")
	s.confirm("the deploy is rolled back")
	s.await(3, "invoice")
	s.see("td[data-label='Behind by']", "^0$")
}
