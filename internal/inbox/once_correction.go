package inbox

// An operator's correction reaches every consumer of its topic, also those for which the original was good enough. This file lets only
// one of the two take effect in each consumer: the one that commits first. The original's row decides that, and the correction's
// transaction locks it. An ordinary event runs none of these statements.

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/consumer/unapplied"
	"github.com/millrace-go/millrace/internal/format/header"
)

var (
	//go:embed sql/original_reserve.sql
	originalReserveSQL string
	//go:embed sql/original_replace.sql
	originalReplaceSQL string
)

// replaceOriginals closes the originals of a correction, so that neither a retry, a replay nor a late delivery handles them any more.
// It returns true if the correction is needless, because an original or another correction of one has taken effect.
func (s *Store) replaceOriginals(ctx context.Context, tx *sql.Tx, e *Event) (needless bool, err error) {
	c, _ := header.CorrectionOf(e.Headers)
	var between []string
	for _, original := range c.Originals {
		needless, err := s.replaceOriginal(ctx, tx, e, original, c.ID, between)
		switch {
		case err != nil:
			return false, err
		case needless:
			return true, unapplied.Note(ctx, tx, s.schema, e.Consumer, e.Headers)
		}
		between = append(between, original.EventID)
	}
	return false, nil
}

// replaceOriginal closes one original for the correction with this id. The corrections between the two are known to have had no effect.
func (s *Store) replaceOriginal(
	ctx context.Context, tx *sql.Tx, e *Event, o header.Original, id string, between []string,
) (needless bool, err error) {
	// The original may still be on its way, for example in another partition.
	if mayArrive := o.Row == o.EventID && o.Topic == e.Delivery.Topic; mayArrive {
		if _, err := tx.ExecContext(ctx, s.SQL(originalReserveSQL), e.Consumer, o.EventID, o.Topic, o.PayloadHash); err != nil {
			return false, err
		}
	}
	blocked := recordKey{consumer: e.Consumer, topic: o.Topic}
	row := tx.QueryRowContext(ctx, s.SQL(originalReplaceSQL), e.Consumer, o.Row, o.EventID, o.Topic, o.PayloadHash, id, pq.StringArray(between))
	switch err := row.Scan(&needless, &blocked.hash); {
	case errors.Is(err, sql.ErrNoRows):
		return false, nil
	case err != nil, needless:
		return needless, err
	}
	return false, s.release(ctx, tx, blocked)
}
