package refill

import (
	"context"
	"database/sql"
	_ "embed"

	"github.com/millrace-go/millrace/internal/consumer/columns"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/send_ahead.sql
var sendAheadSQL string

const (
	keySQL   = `select from {{schema}}.inbox_key where consumer = $1::text and topic = $2::text and key_hash = $3::bytea`
	aheadKey = columns.NoKey + ", ahead"
)

// SendAhead lets the consumer handle the events without a key that come before a place. They get a key of their own, because
// columns.NoKey must stay held: newer events wait behind it. Do not release that key while HasAhead is true.
func (i Inbox) SendAhead(ctx context.Context, place int64) error {
	held, ahead := columns.WaitHash(nil), columns.WaitHash([]byte(aheadKey))
	return postgres.Tx{Idle: postgres.SettleTimeout, Planning: postgres.ByIndex}.Run(ctx, i.DB, func(tx *sql.Tx) error {
		if _, err := tx.ExecContext(ctx, i.query(keySQL+" for update"), i.Consumer, i.Topic, held); err != nil {
			return err
		}
		_, err := tx.ExecContext(ctx, i.query(sendAheadSQL), i.Consumer, i.Topic, held, ahead, place)
		return err
	})
}

// HasAhead reports whether an event of SendAhead is unfinished.
func (i Inbox) HasAhead(ctx context.Context) (has bool, err error) {
	err = postgres.QueryRow(ctx, i.DB, i.query("select exists ("+keySQL+")"), i.Consumer, i.Topic, columns.WaitHash([]byte(aheadKey))).Scan(&has)
	return has, err
}
