package pipeline

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

func TestOpenWaitsOnlyForAFullServerAndNotForEver(t *testing.T) {
	const wrongPassword = "28P01"
	for state, wait := range map[string]time.Duration{postgres.TooManyConnections: roomTimeout, wrongPassword: 0} {
		synctest.Test(t, func(t *testing.T) {
			room, refusal, began := roomWait{logger: watermill.NopLogger{}}, &pgconn.PgError{Code: state}, time.Now()
			for range 2 { // the steps share the time
				require.ErrorIs(t, room.try(t.Context(), func(context.Context) error { return refusal }), refusal)
			}
			require.WithinDuration(t, began.Add(wait), time.Now(), wait/10)
		})
	}
}
