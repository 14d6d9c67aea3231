package inbox

import (
	"context"
	"database/sql"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// inShortTx commits work in a read committed transaction, which a frozen process cannot keep open.
func (s *Store) inShortTx(ctx context.Context, work func(*sql.Tx) error) error {
	return s.inTxWith(ctx, shortSQL, func(tx *sql.Tx, _ time.Time) error { return work(tx) })
}

// shortSQL bounds how long a transaction may be idle or wait for a lock, and makes it read by index.
const shortSQL = "concat({{limits}}, {{by_index}})"

// inTxWith commits work in a read committed transaction that begins with settings. It tells work the database's time.
func (s *Store) inTxWith(ctx context.Context, settings string, work func(tx *sql.Tx, now time.Time) error) error {
	tx, endTx, err := postgres.Begin(ctx, s.db, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	if err != nil {
		return err
	}
	defer endTx()
	now, err := s.limit(ctx, tx, settings)
	if err != nil {
		return err
	}
	if err := work(tx, now); err != nil {
		return err
	}
	return commit(ctx, tx)
}

// limit applies settings to tx, and returns the database's time.
func (s *Store) limit(ctx context.Context, tx *sql.Tx, settings string) (now time.Time, err error) {
	limit := postgres.Milliseconds(postgres.SettleTimeout)
	err = tx.QueryRowContext(ctx, s.query("select {{schema}}.clock(), "+settings), limit, limit).Scan(&now, new(string))
	return now, err
}
