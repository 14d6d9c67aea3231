package outboxstore

import (
	"context"
	"database/sql"
	_ "embed"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	//go:embed sql/operator_held.sql
	operatorHeldSQL string
	//go:embed sql/operator_pauses.sql
	operatorPausesSQL string
)

// Stats counts the events in each state, exactly and at one moment. It examines every waiting event and counts all receipts, so
// do not call it every second. In a large outbox, prefer Unsent.
func (r Reader) Stats(ctx context.Context) (admintype.Totals, error) { return r.stats(ctx, true) }

// Unsent is Stats without the count of sent events, so its cost does not grow with the history.
func (r Reader) Unsent(ctx context.Context) (admintype.Totals, error) { return r.stats(ctx, false) }

func (r Reader) stats(ctx context.Context, sent bool) (admintype.Totals, error) {
	if err := outboxdb.MissingRows(ctx, r.db, r.schema); err != nil { // events are counted by shard
		return admintype.Totals{}, fmt.Errorf("outbox: stats: %w", err)
	}
	var t admintype.Totals
	err := postgres.Tx{Planning: postgres.Uncompiled}.Run(ctx, r.db, func(tx *sql.Tx) (err error) {
		t, err = r.totals(ctx, tx, sent)
		return err
	})
	if err != nil {
		return admintype.Totals{}, fmt.Errorf("outbox: stats: %w", err)
	}
	return t, nil
}

func (r Reader) totals(ctx context.Context, db postgres.Querier, sent bool) (admintype.Totals, error) {
	t := admintype.Totals{Events: map[string]int64{}, Oldest: map[string]time.Duration{}}
	err := postgres.Each(ctx, db, r.sql(outboxdb.TotalsSQL), []any{sent}, func(scan postgres.Scan) error {
		var (
			state string
			n     int64
			age   sql.NullInt64
		)
		if err := scan(&state, &n, &age); err != nil {
			return err
		}
		t.Events[state] = n
		if age.Valid {
			t.Oldest[state] = time.Duration(age.Int64) * time.Millisecond
		}
		return nil
	})
	if err != nil {
		return admintype.Totals{}, outboxdb.Explain(err)
	}
	if t.Paused, err = outboxdb.Rows(ctx, db, r.sql(operatorPausesSQL), scanPause); err != nil {
		return admintype.Totals{}, err
	}
	t.Held, err = outboxdb.Rows(ctx, db, r.sql(operatorHeldSQL), scanHeldTopic)
	return t, err
}

// Paused lists the paused topics and aggregates.
func (r Reader) Paused(ctx context.Context) ([]admintype.Pause, error) {
	paused, err := outboxdb.Rows(ctx, r.db, r.sql(operatorPausesSQL), scanPause)
	if err != nil {
		return nil, fmt.Errorf("outbox: paused: %w", err)
	}
	return paused, nil
}

// Held lists the topics that are held, or catching up, in any shard.
func (r Reader) Held(ctx context.Context) ([]admintype.HeldTopic, error) {
	held, err := outboxdb.Rows(ctx, r.db, r.sql(operatorHeldSQL), scanHeldTopic)
	if err != nil {
		return nil, fmt.Errorf("outbox: held: %w", err)
	}
	return held, nil
}

// scanHeldTopic reads a row of operator_held.sql.
func scanHeldTopic(scan postgres.Scan) (h admintype.HeldTopic, err error) {
	err = scan(&h.Topic, &h.Reason, &h.Held, &h.Since, &h.Failures, &h.LastError, &h.Shards)
	h.Since = h.Since.UTC()
	return h, err
}

// scanPause reads a row of operator_pauses.sql.
func scanPause(scan postgres.Scan) (p admintype.Pause, err error) {
	err = scan(&p.Topic, &p.AggregateType, &p.AggregateID, &p.Reason, &p.Actor, &p.PausedAt)
	p.PausedAt = p.PausedAt.UTC()
	return p, err
}
