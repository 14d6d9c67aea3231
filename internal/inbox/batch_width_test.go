package inbox_test

import (
	"context"
	"database/sql"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestMoreThanThreeBatchesNeedAPoolWithALimit(t *testing.T) {
	t.Parallel()
	for limit, want := range map[int]int32{0: 3, 4: 2, 10: 6, 100: 16} {
		r := newBatchRig(t, "pgx", inbox.BatchConfig{Size: 2})
		r.pool.SetMaxOpenConns(limit)
		var begun atomic.Int32
		hanging, release := context.WithCancel(t.Context())
		var calls []<-chan result
		for _, e := range some(2 * int(want+2)) {
			calls = append(calls, r.once(t.Context(), e, func(context.Context, *sql.Tx) error {
				begun.Add(1)
				<-hanging.Done()
				return nil
			}))
		}
		require.Eventually(t, func() bool { return begun.Load() >= want }, 20*time.Second, time.Millisecond, "limit %d", limit)
		testkit.Never(t, func() bool { return begun.Load() > want }, 50*time.Millisecond, time.Millisecond, "limit %d", limit)
		release()
		for _, call := range calls {
			require.Equal(t, result{outcome: inbox.Applied}, <-call)
		}
	}
}
