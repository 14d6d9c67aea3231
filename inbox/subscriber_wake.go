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

// failure returns the Failure of a claimed event whose last error has the fingerprint. The delivery decides whether to wake other
// events, because only the delivery knows the consumer's Park.
func (s *parkedSubscription) failure(fingerprint string) claim.Failure {
	if fingerprint == "" {
		return claim.Failure{}
	}
	wake := func(ctx context.Context, n int, shortest, longest time.Duration) error {
		return shortTx.Run(ctx, s.store.db, func(tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, s.store.query(wakeSQL),
				s.config.Consumer, s.topic, fingerprint, shortest.Milliseconds(), longest.Milliseconds(), n)
			return err
		})
	}
	return claim.Failure{Fingerprint: fingerprint, Wake: wake}
}
