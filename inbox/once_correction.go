package inbox

// An operator's correction reaches every consumer of its topic, also those for which the original was good enough. This file lets only
// one of the two take effect in each consumer: the one that commits first. The original's row decides that, and the correction's
// transaction locks it. An ordinary event runs none of these statements.

import (
	"database/sql"
	_ "embed"
	"errors"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/unapplied"
	"github.com/millrace-go/millrace/internal/format/header"
)

var (
	//go:embed sql/original_reserve.sql
	originalReserveSQL string
	//go:embed sql/original_replace.sql
	originalReplaceSQL string
)

// isCorrection reports whether the event is an operator's correction. Such an event never shares a transaction: in a batch, the row of
// its original says "done" before the original's effect has succeeded.
func (e *Event) isCorrection() bool {
	_, ok := header.CorrectionOf(e.Headers)
	return ok
}

// replaceOriginal closes the original of a correction, so that neither a retry, a replay nor a late delivery handles it any more. It
// returns true instead if the correction is needless, because the original or another correction of it has taken effect.
func (t *soleTx) replaceOriginal() (needless bool, err error) {
	s, e := t.store, t.event
	c, ok := header.CorrectionOf(e.Headers)
	if !ok {
		return false, nil
	}
	originalID := e.Headers[event.CorrectsIDKey]
	// The original may still be on its way, for example in another partition.
	if mayArrive := c.Row == originalID && c.Topic == e.Delivery.Topic; mayArrive {
		if _, err := t.tx.ExecContext(t.ctx, s.query(originalReserveSQL), e.Consumer, originalID, c.Topic, c.PayloadHash); err != nil {
			return false, err
		}
	}
	blocked := recordKey{consumer: e.Consumer, topic: c.Topic}
	err = t.tx.QueryRowContext(t.ctx, s.query(originalReplaceSQL), e.Consumer, c.Row, originalID, c.Topic, c.PayloadHash, c.ID).Scan(&needless, &blocked.hash)
	switch {
	case errors.Is(err, sql.ErrNoRows):
		return false, nil
	case err != nil:
		return false, err
	case needless:
		return true, unapplied.Note(t.ctx, t.tx, s.schema, e.Consumer, e.Headers)
	}
	return false, s.release(t.ctx, t.tx, blocked)
}
