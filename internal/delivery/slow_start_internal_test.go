package delivery

import (
	"database/sql"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestABacklogEntersBatchesOnlyAsFarAsItsAttemptsEndInTime(t *testing.T) {
	const workers, timeout = 480, 30 * time.Second
	db, err := sql.Open("postgres", "") // it never connects
	require.NoError(t, err)
	defer db.Close()
	db.SetMaxOpenConns(24)
	synctest.Test(t, func(t *testing.T) {
		s := slowStartFor(Config{Timeout: timeout, Effect: EffectConfig{DB: db, Batch: 60}})
		connections := make(chan struct{}, 16)
		lateWith := func(handler time.Duration) int32 {
			var late atomic.Int32
			var working sync.WaitGroup
			for range workers {
				working.Go(func() {
					for range 3 {
						if err := s.places.take(t.Context()); err != nil {
							t.Error(err)
							return
						}
						entered := time.Now()
						connections <- struct{}{}
						<-time.After(handler)
						<-connections
						if time.Since(entered) > timeout/2 {
							late.Add(1)
						}
						s.leave(entered)
					}
				})
			}
			working.Wait()
			return late.Load()
		}
		require.Zero(t, lateWith(2*time.Second))
		require.Zero(t, lateWith(time.Millisecond))
		require.InDelta(t, workers, s.limit, 16)
		require.Less(t, lateWith(2*time.Second), int32(2*workers), "the limit falls when handlers become slow")
	})
}
