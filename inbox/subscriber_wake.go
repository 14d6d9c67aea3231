package inbox

import (
	"context"
	"database/sql"
	_ "embed"
	"time"

	"github.com/millrace-go/millrace/internal/consumer/claim"
)

//go:embed sql/wake.sql
var wakeSQL string

// waker returns the Waker of a claimed event whose last error has the fingerprint, or nil if that is empty. The delivery decides
// whether to call it, because only the delivery knows the consumer's Park.
func (s *parkedSubscription) waker(fingerprint string) claim.Waker {
	if fingerprint == "" {
		return nil
	}
	return func(ctx context.Context, shortest, longest time.Duration) error {
		return shortTx.Run(ctx, s.store.db, func(tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, s.store.query(wakeSQL),
				s.config.Consumer, s.topic, fingerprint, shortest.Milliseconds(), longest.Milliseconds())
			return err
		})
	}
}
