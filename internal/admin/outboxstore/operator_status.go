package outboxstore

import (
	"context"
	"database/sql"
	_ "embed"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	//go:embed sql/operator_held.sql
	operatorHeldSQL string
)

// Stats counts the events in each state, exactly and at one moment. It examines every waiting event and counts all receipts, so
// do not call it every second. In a large outbox, prefer Unsent.
func (o *Operator) Stats(ctx context.Context) (Totals, error) { return o.stats(ctx, true) }

// Unsent is Stats without the count of sent events, so its cost does not grow with the history. Totals.Sent is 0.
func (o *Operator) Unsent(ctx context.Context) (Totals, error) { return o.stats(ctx, false) }

func (o *Operator) stats(ctx context.Context, sent bool) (Totals, error) {
	if err := outboxdb.MissingRows(ctx, o.db, o.config.Schema); err != nil { // events are counted by shard
		return Totals{}, fmt.Errorf("outbox: stats: %w", err)
	}
	var t Totals
	err := postgres.Tx{Planning: postgres.Uncompiled}.Run(ctx, o.db, func(tx *sql.Tx) (err error) {
		t, err = o.totals(ctx, tx, sent)
		return err
	})
	if err != nil {
		return Totals{}, fmt.Errorf("outbox: stats: %w", err)
	}
	return t, nil
}

func (o *Operator) totals(ctx context.Context, db postgres.Querier, sent bool) (Totals, error) {
	t := Totals{Oldest: map[string]time.Duration{}}
	counts := map[string]*int64{
		"pending": &t.Pending, "claimed": &t.Claimed, stateRetrying: &t.Retrying, stateBlocked: &t.Blocked,
		stateQuarantined: &t.Quarantined, stateScheduled: &t.Scheduled, stateDiscarded: &t.Discarded, "sent": &t.Sent,
	}
	err := postgres.Each(ctx, db, o.sql(outboxdb.TotalsSQL), []any{sent}, func(scan postgres.Scan) error {
		var (
			state string
			n     int64
			age   sql.NullInt64
		)
		if err := scan(&state, &n, &age); err != nil {
			return err
		}
		*counts[state] = n
		if age.Valid {
			t.Oldest[state] = time.Duration(age.Int64) * time.Millisecond
		}
		return nil
	})
	if err != nil {
		return Totals{}, outboxdb.Explain(err)
	}
	t.OldestPending = max(t.Oldest["pending"], t.Oldest["claimed"])
	if t.Paused, err = outboxdb.Rows(ctx, db, o.sql(operatorPausesSQL), scanPause); err != nil {
		return Totals{}, err
	}
	t.Held, err = outboxdb.Rows(ctx, db, o.sql(operatorHeldSQL), scanHeldTopic)
	return t, err
}

// Paused lists the paused topics and aggregates.
func (o *Operator) Paused(ctx context.Context) ([]Pause, error) {
	paused, err := outboxdb.Rows(ctx, o.db, o.sql(operatorPausesSQL), scanPause)
	if err != nil {
		return nil, fmt.Errorf("outbox: paused: %w", err)
	}
	return paused, nil
}

// Held lists the topics that are held, or catching up, in any shard.
func (o *Operator) Held(ctx context.Context) ([]HeldTopic, error) {
	held, err := outboxdb.Rows(ctx, o.db, o.sql(operatorHeldSQL), scanHeldTopic)
	if err != nil {
		return nil, fmt.Errorf("outbox: held: %w", err)
	}
	return held, nil
}

// scanHeldTopic reads a row of operator_held.sql.
func scanHeldTopic(scan postgres.Scan) (h HeldTopic, err error) {
	err = scan(&h.Topic, &h.Reason, &h.Held, &h.Since, &h.Failures, &h.LastError, &h.Shards)
	h.Since = h.Since.UTC()
	return h, err
}
