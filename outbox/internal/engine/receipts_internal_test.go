package engine

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestReceiptsWaitOnlyIfNothingWaitsForThem(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*Engine, *Item)
		waits  bool
	}{
		"an ordinary event": {func(*Engine, *Item) {}, true},
		"a parked event":    {func(_ *Engine, i *Item) { i.Parked = &Parked{} }, false},
		"a failed write":    {func(_ *Engine, i *Item) { i.Doubtful = true }, false},
		"a hand-over":       {func(e *Engine, i *Item) { e.Leave(i.Shard) }, false},
		"a guarded shard":   {func(_ *Engine, i *Item) { i.Shard.guard = &guard{} }, false},
		"a single run":      {func(e *Engine, _ *Item) { e.limit = 10 }, false},
		"many rows":         {func(e *Engine, _ *Item) { e.Rows = 26 }, false},
		"many bytes":        {func(e *Engine, _ *Item) { e.Bytes = 251 }, false},
	} {
		e := New(Config{MaxUnsettled: 100, MaxUnsettledBytes: 1000}, -1)
		e.Adopt(Claimed{})
		e.Acked = []*Item{{Shard: e.Shards[0]}}
		c.change(e, e.Acked[0])
		require.Equal(t, c.waits, e.ReceiptsCanWait(), name)
	}
}
