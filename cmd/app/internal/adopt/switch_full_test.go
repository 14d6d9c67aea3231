//go:build full

package adopt_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestLiveSwitchWithARollbackHalfWay(t *testing.T) {
	for _, kind := range []string{offsetV3, offsetV4, queue, queueDelete} {
		t.Run(kind, func(t *testing.T) {
			l := newLive(t, kind)
			l.moveTable()
			l.moveConsumer()

			require.Contains(t, l.run(3, l.ofConsumer("rollback", "--yes")...).text, "is running")
			l.replaceConsumer(func() {
				l.run(0, l.ofConsumer("rollback", "--yes")...)
				l.oldConsumer()
			})
			l.stopRelay()
			l.await("count(*) > 50 from millrace.outbox_status where state <> 'sent'")
			l.mixed.Store(false)
			l.exec("select pg_advisory_xact_lock(id::integer) from account") // the last direct writer has finished
			r := l.run(0, rollingBack()...)
			require.Greater(t, r.Changed, 50)
			t.Logf("the rollback moved %d events and locked the table for %d ms", r.Changed, r.LockedMS)
			l.flow()

			l.moveTable()
			l.moveConsumer()
			l.finish()
		})
	}
}

func TestLargeBacklogMovesInOrder(t *testing.T) {
	const rows = 100_000
	s := newShop(t, offsetV4)
	s.exec("insert into "+table+` (uuid, payload, metadata, transaction_id)
		select n, json_build_object('destination_topic', $1::text, 'uuid', n::text, 'payload', repeat('YWJj', 70), 'metadata', json_build_object('account', 'ann')),
		       '{}', pg_current_xact_id() from generate_series(1, $2::integer) n`, s.topic, rows)
	move := func(args []string, misplaced string) {
		began := time.Now()
		r := s.run(0, args...)
		t.Logf("%s took %s and locked the table for %d ms", args[1], time.Since(began), r.LockedMS)
		require.Equal(t, rows, r.Changed)
		require.Equal(testkit.Promise(t), "0", s.value(misplaced))
	}
	move(s.importing(), "count(*) from millrace.outbox where event_id <> position::text")
	move(rollingBack(), "count(distinct \"offset\" - (payload ->> 'uuid')::bigint) - 1 from "+table)
}
