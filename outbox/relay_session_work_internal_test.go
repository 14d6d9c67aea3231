package outbox

import (
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox/internal/engine"
	"github.com/millrace-go/millrace/outbox/internal/tables"
)

// A shard's frontier passes the events of a held topic. Only the topic's lane leads the next owner back to them.
func TestNoFrontierIsStoredWhileLanesCannotBeSaved(t *testing.T) {
	t.Parallel()
	for name, lanes := range map[string]int{"new lanes": 0, "outdated lanes": 64} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := testkit.Migrated(t)
			testkit.Exec(t, db, `insert into millrace.outbox_lane (shard, topic, frontier_snapshot, frontier_position, held, reason)
				select shard, 'orders', '1:1:', 0, false, 'stalled' from millrace.outbox_shard where shard < $1`, lanes)
			testkit.Exec(t, db, `alter table millrace.outbox_lane add constraint refused check (false) not valid`)
			sub, err := NewSubscriber(db, SubscriberConfig{}, nil)
			require.NoError(t, err)
			r := enterRelay(t, db)
			sess := &session{
				sub: sub, engine: engine.New(sub.config.forEngine(), -1), statements: t.Context(), done: make(chan func()), now: time.Now(),
				lanes: tables.NewLaneStore(db, DefaultSchema, r.Anchor), progress: tables.NewProgressStore(db, nil, DefaultSchema, r.Anchor),
			}
			claims, err := r.Claim(t.Context(), uuid.NewString(), 1, []string{})
			require.NoError(t, err)
			require.NoError(t, r.Inspect(t.Context(), claims))
			sess.engine.Adopt(claims[0])
			sess.engine.Obey(engine.Control{Version: 1, Topics: map[string]bool{"orders": true}}, sess.now)
			plan, ok := sess.engine.PlanRead()
			require.True(t, ok)
			sess.engine.Take(plan, engine.ReadResult{Snapshot: "9:9:", Highest: []int64{7}}) // seven events of the paused topic

			storedFrontier := func() int {
				sess.now = sess.now.Add(storePause)
				if sess.startStore(); sess.storing.running {
					(<-sess.done)()
				}
				return testkit.Scan[int](t, db, `select max(frontier_position) from millrace.outbox_shard`)
			}
			for range 2 {
				require.Zero(testkit.Promise(t), storedFrontier())
			}
			testkit.Exec(t, db, `alter table millrace.outbox_lane drop constraint refused`)
			storedFrontier() // saves the lane
			require.Equal(t, 7, storedFrontier())
		})
	}
}
