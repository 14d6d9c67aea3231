package inbox

// When a parked event succeeds, the fault that it has waited for is probably over. Other events that were parked with the same
// error should then not wait for the rest of their pauses. To wake them is to lower their due_at. The consumer's core (package
// internal/delivery) decides when to do that, because only it knows the settings for parking. This file gives it the function.

import (
	"context"
	"database/sql"
	_ "embed"
	"time"
)

//go:embed sql/wake.sql
var wakeSQL string

// failureOf describes the last error of a claimed event to the consumer's core, with a function that wakes the events that have
// failed alike. fingerprint identifies that error. It is empty if the event has not failed, or has only asked to wait.
func failureOf(s *setup, fingerprint string) Failure {
	if fingerprint == "" {
		return Failure{}
	}
	// wake makes up to n events due sooner. Each still pauses for at least shortest after its failure. An event that is due in more
	// than longest is left alone.
	wake := func(ctx context.Context, n int, shortest, longest time.Duration) error {
		return ShortTx.Run(ctx, s.store.db, func(tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, s.store.SQL(wakeSQL),
				s.config.Consumer, s.topic, fingerprint, shortest.Milliseconds(), longest.Milliseconds(), n)
			return err
		})
	}
	return Failure{Fingerprint: fingerprint, Wake: wake}
}
