package tables

import (
	"context"
	_ "embed"
	"sync/atomic"
	"time"

	"github.com/lib/pq"
)

//go:embed sql/read_quick.sql
var readQuickSQL string

// quickPause is how long the quick read is left out after it has met an unusual event. That event has cost a second round trip, and
// more of its kind are likely.
const quickPause = time.Minute

// quickRead is the read of recent transactions that leaves out unusual events: large, delayed and possibly copied ones. It costs the
// database half as much as readRecentSQL.
//
// It runs only on the relay's own connection, because it leaves the anchor in a setting of the database session. The thorough reads and
// all writes still ask for the anchor itself.
type quickRead struct {
	query   string
	file    atomic.Int64 // the file of the anchor's table at the last read; a restore changes it
	unusual atomic.Pointer[time.Time]
}

// askQuick returns what askRecent would. It returns false if the caller must use askRecent. lanes and positions have each shard's lane
// number and position, as in readRecentSQL.
func (r Reader) askQuick(ctx context.Context, snapshot string, lanes, positions []int64, eventBytes int64) (answer, bool) {
	if at := r.quick.unusual.Load(); r.direct == nil || at != nil && time.Since(*at) < quickPause {
		return answer{}, false
	}
	var shards []int64
	for shard, lane := range lanes {
		if lane > 0 {
			shards = append(shards, int64(shard))
		}
	}
	a, ok := r.askDirect(ctx, r.quick.query, []any{snapshot, pq.Array(shards), eventBytes, rangeLimit}, 0)
	if !ok || r.quick.file.Swap(a.file) != a.file {
		return answer{}, false
	}
	for _, i := range a.Items {
		// A transaction that has just ended cannot have a receipt for its event. But a row that was copied from another cluster only
		// names that transaction, and may have been sent long ago. A row that was written after a savepoint looks the same.
		maybeCopied := i.Late // the record has -1 in place of a lane
		i.Lane, i.Late = int(lanes[i.Event.Shard])-1, i.Position <= positions[i.Event.Shard]
		a.unusual = a.unusual || i.Late && maybeCopied
	}
	if a.unusual {
		r.quick.unusual.Store(new(time.Now()))
	}
	return a, !a.unusual
}
