package admin

import (
	"context"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

const repairGoneSQL = `select case when exists (select from {{schema}}.erased(array[$1::text])) then 'erased' else 'no longer in the outbox' end`

// whyGone says why a repair finds nothing to send.
func (c *Client) whyGone(ctx context.Context, eventID string) (why string, err error) {
	err = postgres.QueryRow(ctx, c.db, c.query(repairGoneSQL), eventID).Scan(&why)
	return why, err
}
