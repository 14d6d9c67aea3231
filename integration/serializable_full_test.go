//go:build full

package integration_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// Each handler reads the one balance and writes back one more. At read committed, most deposits would be overwritten.
func TestASerializableConsumerKeepsEveryDepositThroughKills(t *testing.T) {
	t.Parallel()
	const deposits, kills = 2000, 9
	s := newSystem(t, 4)
	consumer := s.name("bank")
	testkit.Exec(t, s.db, "create sequence calls")
	testkit.Exec(t, s.db, "insert into balance values ($1, 'shared', 0)", consumer)
	messages, ids := orderEvents(deposits)
	records := make([]*kgo.Record, deposits)
	for i, msg := range messages {
		records[i] = copyOf(msg, s.topic, int32(i%4))
	}
	s.produce(records...)

	order := consumerOrder{Brokers: s.brokers, Consumer: consumer, Deposit: true, Isolation: inbox.Serializable, Parallelism: 8, InstanceID: "bank"}
	handled := func() int { return s.count("select count(*) from effect") }
	for range kills {
		member, before := s.startConsumer(order), handled()
		for now := before; now < min(before+deposits/(2*kills), deposits); now = handled() {
			s.await(func() bool { return handled() > now })
		}
		member.kill(s)
	}
	require.Less(t, handled(), deposits, "every kill interrupts work")
	member := s.startConsumer(order)
	s.awaitFinished(consumer, deposits)
	member.leave(s)

	require.Empty(t, s.dead(consumer))
	s.awaitEffects(consumer, ids...) // also compares the balance
	calls := s.count("select last_value from calls")
	require.Greater(t, calls, deposits+kills*order.Parallelism, "handlers have met each other")
	t.Logf("%d deposits in %d calls", s.count("select amount from balance"), calls)
}
