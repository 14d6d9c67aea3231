package postgres_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

func TestOnlyARunningCommitOutlivesItsContext(t *testing.T) {
	for _, committing := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			lingering, stop := postgres.Linger(ctx)
			defer stop()
			derived, end := context.WithCancel(lingering) // as database/sql does
			defer end()
			hang := func() error {
				<-derived.Done()
				return derived.Err()
			}
			began := time.Now()
			if committing {
				require.ErrorIs(t, lingering.Commit(hang, nil), context.DeadlineExceeded)
				require.Equal(t, 1500*time.Millisecond, time.Since(began))
			} else {
				require.ErrorIs(t, hang(), context.DeadlineExceeded)
				require.Equal(t, time.Second, time.Since(began))
			}
		})
	}
}
