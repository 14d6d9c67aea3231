package admin

// This file runs a refill as a job, which an operator can list, stop and cancel. refill_run.go adds the events.

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"path/filepath"
	"time"

	"github.com/google/uuid"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/ledger"
)

var (
	//go:embed sql/refill_begin.sql
	refillBeginSQL string
	//go:embed sql/refill_progress.sql
	refillProgressSQL string
)

// refillEndSQL gives the lease on a refill back.
const refillEndSQL = `update {{schema}}.ledger_refill set done = $2::bigint, ended = ended or $3::boolean, lease_until = null where id = $1::uuid`

// storedRefill is the part of a RefillRequest that finds the same events again.
type storedRefill struct {
	Ranges      []ledger.OffsetRange `json:"ranges"`
	NotReceived bool                 `json:"not_received,omitempty"`
	AsOf        string               `json:"as_of"`
	New         bool                 `json:"new"`

	Handled bool      `json:"handled,omitempty"`
	Since   time.Time `json:"since,omitzero"`
	Until   time.Time `json:"until,omitzero"`
	// With EventIDs, NamedUntil replaces Until. A release that knows no ids then refuses the job, and does not finish it for all events.
	EventIDs   []string  `json:"event_ids,omitempty"`
	NamedUntil time.Time `json:"named_until,omitzero"`

	Skipped bool   `json:"skipped,omitempty"`
	Type    string `json:"type,omitempty"`
	Peer    string `json:"peer,omitempty"`
	Archive string `json:"archive,omitempty"` // absolute; "" if it has nothing for the consumer
	Unread  int    `json:"unread,omitempty"`  // how many of its files could not be read
}

// begin records the refill as a job, if it has events.
func (r *refillRun) begin(ctx context.Context) error {
	request := storedRefill{
		Ranges: r.request.Ranges, AsOf: r.request.AsOf, New: r.request.New, Peer: r.request.Peer,
		Skipped: r.request.Skipped, Type: r.request.Type, NotReceived: r.request.NotReceived,
		Handled: r.request.Handled, Since: r.request.Since.UTC(), Until: r.request.Until.UTC(),
	}
	if len(r.request.EventIDs) > 0 {
		request.EventIDs, request.NamedUntil, request.Until = r.request.EventIDs, request.Until, time.Time{}
	}
	if r.archive != nil {
		dir, err := filepath.Abs(r.request.Archive)
		if err != nil {
			return err
		}
		request.Archive, request.Unread = dir, len(r.report.Unread)
	}
	stored, err := json.Marshal(request)
	if err != nil {
		return err
	}
	r.stored = request
	id := uuid.Must(uuid.NewV7()).String()
	_, err = postgres.Exec(ctx, r.db, r.query(refillBeginSQL), id, r.request.name(), r.request.Topic, string(stored),
		r.request.by.Actor, r.request.by.Reason, r.report.Found, r.config.Ledger.Lease.Milliseconds())
	if err == nil && r.report.Found > 0 {
		r.report.RefillID = id
	}
	return err
}

// drive adds the events of all keys, unless an operator halts it.
func (r *refillRun) drive(ctx context.Context) error {
	err := r.asJob(ctx, true, func(ctx context.Context) error {
		if err := errors.Join(r.hold(ctx), ctx.Err()); err != nil {
			return err
		}
		if err := r.fill(ctx, r.keys); err != nil {
			return err
		}
		return r.handOver(ctx)
	})
	if errors.Is(err, errNoUptake) {
		err = r.withdraw(ctx)
	}
	if !errors.Is(err, reconciliation.ErrCancelled) {
		return errors.Join(err, r.end(ctx, r.done.Load(), err == nil))
	}
	if unfinished := r.finish(ctx); unfinished != nil {
		return unfinished
	}
	return err
}

// asJob runs work while it stores the progress and keeps the job's lease. That lease only shows that a process is at work: it fences
// nothing, because adding an event twice does no harm.
func (r *refillRun) asJob(ctx context.Context, haltable bool, work func(context.Context) error) error {
	return r.untilHalted(ctx, work, func(ctx context.Context) postgres.Row {
		return postgres.QueryRow(ctx, r.db, r.query(refillProgressSQL), r.report.RefillID, r.done.Load(), r.config.Ledger.Lease.Milliseconds(), haltable)
	})
}

// handOver leaves all keys to the consumer.
func (r *refillRun) handOver(ctx context.Context) error {
	if err := r.awaitAhead(ctx); err != nil {
		return err
	}
	if err := r.releaseAll(ctx); err != nil {
		return err
	}
	return r.awaitUptake(ctx)
}

// releaseAll also frees the keys that an interrupted refill has left blocked.
func (r *refillRun) releaseAll(ctx context.Context) error {
	return r.store.ReleaseRefilled(ctx, r.request.Consumer, r.request.Topic)
}

func (p *refillPlan) end(ctx context.Context, done int64, ended bool) error {
	ctx, cancel := postgres.Settling(ctx)
	defer cancel()
	_, err := postgres.Exec(ctx, p.db, p.query(refillEndSQL), p.report.RefillID, done, ended)
	return err
}
