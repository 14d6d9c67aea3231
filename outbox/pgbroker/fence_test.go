package pgbroker_test

import (
	"context"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox/pgbroker"
)

// afterFailover changes the anchor between the relay's read and its append.
type afterFailover struct {
	*pgbroker.Publisher
	system system
}

func (p afterFailover) Produce(ctx context.Context, topic string, generation uint64, msgs []*message.Message, onResult func(int, event.Receipt, error)) {
	if _, err := p.system.db.Exec(`update millrace.incarnation set id = default`); err != nil {
		p.system.Error(err)
	}
	p.Publisher.Produce(ctx, topic, generation, msgs, onResult)
}

func TestARelayAppendsNothingThatItReadBeforeAFailover(t *testing.T) {
	s := newSystem(t)
	s.write(s.db, "a1")
	b, db := s.broker(s.relayDSN)
	relay, err := forwarder.NewForwarder(db, afterFailover{b.Publisher(), s}, forwarder.Config{}, nil)
	require.NoError(t, err)
	_, err = relay.RunOnce(t.Context(), 1)
	require.Zero(t, testkit.Scan[int](t, s.db, `select count(*) from millrace.outbox_log`))
	require.Error(t, err)
}

func TestAFormerReaderLeavesItsSuccessorsCursorAlone(t *testing.T) {
	s := newSystem(t)
	s.send("a1", "a2")
	r := s.read(pgbroker.SubscriberConfig{Consumer: "billing", Lease: time.Hour})
	first := r.hold("a1")
	taken := testkit.Scan[string](t, s.db, `update millrace.inbox_cursor c set owner = gen_random_uuid() returning c::text`)
	first.Ack()
	require.NoError(t, r.Close())
	require.Equal(t, taken, testkit.Scan[string](t, s.db, `select c::text from millrace.inbox_cursor c`))
}
