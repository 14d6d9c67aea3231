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
	for refusal, wait := range map[*pgconn.PgError]time.Duration{
		{Code: postgres.TooManyConnections}:                                                   roomTimeout,
		{Code: "08P01", Message: "no more connections allowed (max_client_conn)"}:             roomTimeout,
		{Code: "08P01", Message: "client connections exceeded (max_user_client_connections)"}: roomTimeout,
		{Code: "08P01", Message: "password authentication failed"}:                            0,
		{Code: "28P01", Message: "password authentication failed"}:                            0,
	} {
		synctest.Test(t, func(t *testing.T) {
			room, began := roomWait{logger: watermill.NopLogger{}}, time.Now()
			for range 2 { // the steps share the time
				require.ErrorIs(t, room.try(t.Context(), func(context.Context) error { return refusal }), refusal)
			}
			require.WithinDuration(t, began.Add(wait), time.Now(), wait/10)
		})
	}
}
