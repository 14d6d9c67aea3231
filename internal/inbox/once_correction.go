package inbox

// An operator's correction reaches every consumer of its topic, also those for which the original was good enough. This file lets only
// one of the two take effect in each consumer: the one that commits first. The original's row decides that, and the correction's
// transaction locks it. An ordinary event runs none of these statements. park_correction.go keeps the order of the key.

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"slices"

	"github.com/lib/pq"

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

const markPoisonedSQL = `update {{schema}}.inbox set headers = coalesce(headers, '{}') || ` +
	`jsonb_build_object('` + header.PoisonedRowKey + `', 'true') where consumer = (select $1::text) and event_id = $2::text`

// replaceOriginals closes the originals of a correction, so that neither a retry, a replay nor a late delivery handles them any more.
// It returns true if the correction is needless, because an original or another correction of one has taken effect.
//
// The error wraps ErrBlocked if the correction must first take the place of a waiting original, or else it may be ErrOriginalPoisoned.
func (s *Store) replaceOriginals(ctx context.Context, tx *sql.Tx, e *Event) (needless bool, err error) {
	c, isCorrection := header.CorrectionOf(e.Headers)
	if !isCorrection {
		return false, nil
	}
	var between []string
	for _, original := range c.Originals {
		found, err := s.replaceOriginal(ctx, tx, e, original, c.ID, between)
		hadNoRow := !e.Replayed && !e.Returned.Own
		switch {
		case err != nil:
			return false, infrastructure("replace the original", err)
		case found.poisoned:
			return false, event.Permanent(fmt.Errorf("inbox: %w", ErrOriginalPoisoned))
		case found.waits && hadNoRow && original.Topic == e.Delivery.Topic:
			return false, infrastructure("take event", ErrBlocked)
		}
		if needless = found.needless; needless {
			break
		}
		between = append(between, original.EventID)
	}
	versions := []int64{c.Version, header.VersionOf(e.Headers)}
	for _, original := range c.Originals {
		versions = append(versions, original.Version)
	}
	if seen := header.VersionOf(e.Headers); !needless {
		versions = slices.DeleteFunc(versions, func(version int64) bool { return version == seen })
	}
	if err := unapplied.Note(ctx, tx, s.schema, e.Consumer, e.Headers, versions); err != nil {
		return false, infrastructure("note the versions of a correction", err)
	}
	return needless, nil
}

// foundOriginal is what the row of an original says. Without a row, all fields are false.
type foundOriginal struct {
	needless bool // the correction is needless
	waits    bool // the original was parked or blocked
	poisoned bool // MarkPoisoned has marked the original, and no operator has replayed the correction
}

// replaceOriginal closes one original for the correction with this id. The corrections between the two are known to have had no effect.
func (s *Store) replaceOriginal(
	ctx context.Context, tx *sql.Tx, e *Event, o header.Original, id string, between []string,
) (found foundOriginal, err error) {
	// The original may still be on its way, for example in another partition.
	if mayArrive := o.Row == o.EventID && o.Topic == e.Delivery.Topic; mayArrive {
		if _, err := tx.ExecContext(ctx, s.SQL(originalReserveSQL), e.Consumer, o.EventID, o.Topic, o.PayloadHash); err != nil {
			return found, err
		}
	}
	blocked := recordKey{consumer: e.Consumer, topic: o.Topic}
	row := tx.QueryRowContext(ctx, s.SQL(originalReplaceSQL), e.Consumer, o.Row, o.EventID, o.Topic, o.PayloadHash, id, pq.StringArray(between), e.ID)
	switch err := row.Scan(&found.needless, &found.waits, &found.poisoned, &blocked.hash); {
	case errors.Is(err, sql.ErrNoRows):
		return found, nil
	case err != nil, found.needless:
		return found, err
	}
	return found, s.release(ctx, tx, blocked)
}

// MarkPoisoned notes that middleware has acked the failed event, so that a correction does not take it for handled. tx is the transaction
// that has taken the event.
func (s *Store) MarkPoisoned(ctx context.Context, tx *sql.Tx, e Event) error {
	if _, err := tx.ExecContext(ctx, s.SQL(markPoisonedSQL), e.Consumer, e.ID); err != nil {
		return infrastructure("mark a poisoned event", err)
	}
	return nil
}
