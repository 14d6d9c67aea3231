package forwarder_test

import (
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// A promoted replica keeps the lease and the frontier, but may lack the last transactions. The positions in the relay's
// memory may then belong to other events.
func TestPromotionEndsWhatWasBegunBefore(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	publish(t, db, "orders", orderEvent(1, 1))
	b := newBarrier()
	wire := &sendQueues{before: func([]*message.Message) { b.pass() }}
	f := run(t, db, wire, quick())
	<-b.reached
	testkit.Exec(t, db, `create or replace function millrace.anchor() returns text language sql volatile as
		$$ select system_identifier || '/00000002/0' from pg_control_system() $$`)
	b.open()

	settled(t, db)
	require.Equal(t, []string{"order-1-1", "order-1-1"}, wire.ids(), "sent before the promotion, and again after it")
	require.Equal(t, 2, testkit.Scan[int](t, db, `select claim_version from millrace.outbox_receipt`), "no receipt under the old anchor")
	require.EqualValues(t, 1, f.Stats().Sent)
	require.Zero(t, f.Stats().Fenced, "no other relay has taken anything over")
	publish(t, db, "orders", orderEvent(1, 2))
	settled(t, db)
	require.Equal(testkit.Promise(t), 2, inOrder(t, &wire.recorder))
}

// The position of a lost transaction is reused. So a position can belong to another event by the time the receipt is
// written.
func TestReceiptIsNotWrittenForTheEventThatTookThePosition(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	const insert = `insert into millrace.outbox (position, event_id, topic, partition_key) overriding system value values (7, $1, 'orders', 'key')`
	testkit.Exec(t, db, insert, "lost")
	b := newBarrier()
	wire := &sendQueues{before: func([]*message.Message) { b.pass() }}
	config := quick()
	config.MaxUnsettled = 1 // nothing else is read before the first is settled
	testkit.Exec(t, db, `select setval('millrace.outbox_position_seq', 7)`)
	run(t, db, wire, config)
	<-b.reached
	testkit.Exec(t, db, `delete from millrace.outbox where event_id = 'lost'`)
	testkit.Exec(t, db, insert, "new")
	b.open()
	settled(t, db)
	require.Equal(testkit.Promise(t), []string{"lost", "new"}, wire.ids())
	require.Equal(t, 1, testkit.Scan[int](t, db, `select kafka_offset from millrace.outbox_receipt`), "the receipt is the new event's")
}

// A data-only restore or a logical-replication upgrade leaves the sequence behind the rows. A new event that got the
// position of an old one would pass for sent.
func TestSequenceBehindTheTableIsRefusedAndCanBeMended(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	wire := &recorder{}
	f := newForwarder(t, db, wire, forwarder.Config{})
	for version := 1; version <= 3; version++ {
		publish(t, db, "orders", orderEvent(1, version))
	}
	sent, err := f.RunOnce(t.Context(), 10)
	require.NoError(t, err)
	require.Equal(t, 3, sent)

	for _, reset := range []string{
		`select setval('millrace.outbox_position_seq', 1)`,
		`alter sequence millrace.outbox_position_seq restart`, // never called: it has no last value
	} {
		testkit.Exec(t, db, reset)
		_, err = f.RunOnce(t.Context(), 10)
		require.ErrorIs(t, err, outboxdb.ErrSequenceBehind)
	}
	refused := newForwarder(t, db, wire, forwarder.Config{})
	require.ErrorIs(t, refused.Run(t.Context()), outboxdb.ErrSequenceBehind)
	require.NoError(t, refused.Close(), "not a minute's wait for what never ran")
	_, remedy, found := strings.Cut(err.Error(), "run: ")
	require.True(t, found, err)
	testkit.Exec(t, db, remedy)
	publish(t, db, "orders", orderEvent(1, 4))
	sent, err = f.RunOnce(t.Context(), 10)
	require.NoError(t, err)
	require.Equal(t, 1, sent)
	require.Equal(testkit.Promise(t), 4, inOrder(t, wire))
}

func TestPositionIsNotGivenTwiceInAShard(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	publish(t, db, "orders", orderEvent(1, 1))
	_, err := db.ExecContext(t.Context(), `insert into millrace.outbox (position, event_id, topic, partition_key) overriding system value
		select position, 'again', topic, partition_key from millrace.outbox`)
	var refused *pq.Error
	require.ErrorAs(t, err, &refused)
	require.Equal(t, "outbox_shard_position_key", refused.Constraint)
}
