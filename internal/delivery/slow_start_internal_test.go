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
						d := &Delivery{ctx: t.Context()}
						if err := s.enter(d); err != nil {
							t.Error(err)
							return
						}
						connections <- struct{}{}
						<-time.After(handler)
						<-connections
						if time.Since(d.placed) > timeout/2 {
							late.Add(1)
						}
						s.leave(d)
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

func TestOnlyAQuickFailureGivesUpItsPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &slowStart{places: make(Permits, maxPlaces), quick: time.Second}
		d := &Delivery{ctx: t.Context()}
		takenAfter := func(handler time.Duration) int {
			_, err := s.attempt(d, func(*Delivery) (Result, error) {
				<-time.After(handler)
				return Result{}, sql.ErrNoRows
			})
			require.ErrorIs(t, err, sql.ErrNoRows)
			return len(s.places)
		}
		require.NoError(t, s.enter(&Delivery{ctx: t.Context()}))
		require.NoError(t, s.enter(d))
		require.Equal(t, 2, takenAfter(2*time.Second))
		require.Equal(t, 1, takenAfter(time.Millisecond))
		s.leave(d)
		require.Len(t, s.places, 1, "the other delivery keeps its place")
	})
}
