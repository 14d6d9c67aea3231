package tables

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// ErrAnchor means that the database was restarted, restored or failed over since the session began. The positions and transaction
// ids that the session remembers are invalid then.
var ErrAnchor = errors.New("the database has changed: it was restarted, restored or failed over")

// standbyRow ends each read. It adds a row with the text standbyMark if commits wait for a synchronous standby.
const (
	standbyMark = "standby"
	standbyRow  = "\nunion all select '" + standbyMark + "', null where {{has_standby}}"
)

// AwaitStandby returns once the synchronous standby has every event that was read so far. It returns ErrAnchor if another primary
// answers, because that one may lack those events.
//
// It prefers the relay's own connection, because the pool can have a long queue. But only a real wait counts there: that connection can
// have another role or other settings than the one that has read the events.
func (r Reader) AwaitStandby(ctx context.Context) error {
	var waited bool
	wait := func(ctx context.Context, conn *sql.Conn) (err error) {
		waited, err = postgres.AwaitStandby(ctx, conn, r.schema, requireAnchor(r.schema, r.anchor))
		return postgres.Confirmed(ctx, err)
	}
	if r.direct.wait(ctx, wait) && waited {
		return nil
	}
	err := postgres.OnConn(ctx, r.db, wait)
	if postgres.State(err) == postgres.WrongAnchor {
		return ErrAnchor
	}
	if err != nil {
		return fmt.Errorf("wait for the synchronous standby: %w", err)
	}
	return nil
}

// Replaced reports whether the database is known to have another anchor than at Enter. Without an answer, it returns false.
func (r *Register) Replaced(ctx context.Context) bool {
	_, err := postgres.Exec(ctx, r.db, requireAnchor(r.schema, r.Anchor))
	return postgres.State(err) == postgres.WrongAnchor || postgres.Demoted(err)
}

// requireAnchor returns a statement that fails under another anchor. It has no parameter, so it can share its round trip and its
// transaction with a second statement.
func requireAnchor(schema, anchor string) string {
	return loadSQL("select {{schema}}.require_anchor(", schema) + pq.QuoteLiteral(anchor) + ");\n"
}
