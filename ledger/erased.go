package ledger

import (
	"context"
	_ "embed"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/postgres"
)

var (
	//go:embed sql/refill_erased.sql
	refillErasedSQL string
	//go:embed sql/repair_gone.sql
	repairGoneSQL string
)

// skipErased closes the erased events that a refill leaves out. Otherwise reconciliation and retention would wait for them for ever.
func (l *Ledger) skipErased(ctx context.Context, report RefillReport) error {
	if len(report.erased) == 0 {
		return nil
	}
	_, err := postgres.Exec(ctx, l.db, l.query(refillErasedSQL), report.Consumer, report.Topic, pq.Array(report.erased))
	return err
}

// whyGone says why a repair finds nothing to send.
func (l *Ledger) whyGone(ctx context.Context, eventID string) (why string, err error) {
	err = postgres.QueryRow(ctx, l.db, l.query(repairGoneSQL), eventID).Scan(&why)
	return why, err
}
