package adopt

import (
	"context"
	"database/sql"
	_ "embed"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/eventlog"
)

//go:embed sql/withdraw_returned.sql
var withdrawReturnedSQL string

// withdrawReturned prevents the consumers from getting the events that a rollback has given to the old code. On PostgreSQL alone, the
// log and the inbox still have those events, and would deliver them after a second import.
func (j *job) withdrawReturned(ctx context.Context, tx *sql.Tx, s source, topics []string) error {
	if alone, err := eventlog.InUse(ctx, tx, j.config.Schema); err != nil || !alone || s.adopted() {
		return err
	}
	var events int64
	err := tx.QueryRowContext(ctx, j.on(s, withdrawReturnedSQL), s.rules.String(), pq.Array(topics), actionRollback, s.quoted, j.actor).Scan(&events)
	if events > 0 {
		j.report.notef("The last rollback has left %d events to the old code, so no consumer gets them again.", events)
	}
	return err
}
