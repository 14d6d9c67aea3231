//go:build gate

package inbox_test

import (
	"context"
	"database/sql"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/outbox"
)

// If the inbox queried that transaction, the goroutine's statement could fall between the query and its row, and pgx would panic.
func TestAGoroutineThatKeepsWritingAfterItsEffectCrashesNothing(t *testing.T) {
	t.Parallel()
	r := newBatchRig(t, "pgx", inbox.BatchConfig{Size: 4})
	for n := range 100 {
		began, ended := make(chan struct{}), make(chan error, 1)
		_, err := r.store.Once(t.Context(), paid(strconv.Itoa(n)), inbox.Limits{}, func(ctx context.Context, _ *sql.Tx) error {
			go func() {
				ended <- outbox.JoinTx(context.WithoutCancel(ctx), r.pool, func(ctx context.Context, tx *sql.Tx) (err error) {
					close(began)
					for err == nil {
						_, err = tx.ExecContext(ctx, "insert into effect (event_id) values ($1)", "late")
					}
					return err
				})
			}()
			<-began
			return nil
		})
		require.ErrorIs(t, err, txcontext.ErrDeserted)
		require.Error(t, <-ended)
	}
}
