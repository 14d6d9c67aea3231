package admin

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/google/uuid"
	"github.com/lib/pq"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/confirmation"
	"github.com/millrace-go/millrace/internal/admin/findings"
	"github.com/millrace-go/millrace/internal/base/kind"
	"github.com/millrace-go/millrace/internal/database/destination"
	"github.com/millrace-go/millrace/internal/database/eventlog"
	"github.com/millrace-go/millrace/internal/database/lease"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/ledger"
)

var (
	//go:embed sql/repair_supersede.sql
	repairSupersedeSQL string
	//go:embed sql/repair_begin.sql
	repairBeginSQL string
	//go:embed sql/repair_end.sql
	repairEndSQL string
	//go:embed sql/repair_results.sql
	repairResultsSQL string
	//go:embed sql/repair_pick.sql
	repairPickSQL string
)

const (
	// repairRunningSQL locks the repair that has not ended, and says whether a process drives it.
	repairRunningSQL = `select id::text, coalesce(lease_until > {{schema}}.clock(), false) from {{schema}}.ledger_repair where state = 'running' for update`
	repairHaltSQL    = `select cancel, actor, reason from {{schema}}.job_halt where job_id = $1::uuid`
)

// ErrRepairHeld means that another process drives a repair.
var ErrRepairHeld = kind.Conflict.New("another process drives a repair")

// RepairRequest selects the events to send again. The zero value selects every event that the newest run found missing.
type RepairRequest struct {
	// RunID names the run whose findings are used. The default is the newest run that is done.
	RunID string
	// EventIDs limits the repair to these events, 1 to 10,000 of them. Nil means all. An event whose finding is part of another
	// finding is sent only if you name it here.
	EventIDs []string
	// Kind is the kind of finding to repair. "missing_in_topic" is the default and the only valid value.
	Kind string
	// Limit is the maximum number of events. The default, 0, means all.
	Limit int64
	// PerSecond limits the events sent each second. The default is 50, the maximum 1000000.
	PerSecond float64
	// Override also sends the events that a newer one of their key has passed. Handlers that add up amounts or compare versions
	// need them. A handler that stores the latest value would go back to an old one.
	Override bool

	by      inbox.By
	confirm string
}

func (r *RepairRequest) setDefaults() {
	r.Kind = cmp.Or(r.Kind, reconciliation.KindMissingInTopic)
	if len(r.EventIDs) > 0 { // an id counts once
		r.EventIDs = slices.Compact(slices.Sorted(slices.Values(r.EventIDs)))
	}
	r.PerSecond = cmp.Or(r.PerSecond, 50)
}

// Validate returns an error that names every invalid field.
func (r RepairRequest) Validate() error {
	r.setDefaults()
	var errs []error
	if r.Kind != reconciliation.KindMissingInTopic {
		errs = append(errs, fmt.Errorf("Kind %q cannot be repaired by sending an event, only %s can", r.Kind, reconciliation.KindMissingInTopic))
	}
	if r.EventIDs != nil && len(r.EventIDs) == 0 || len(r.EventIDs) > reconciliation.MaxNamed {
		errs = append(errs, fmt.Errorf("EventIDs are %d, not 1 to %d", len(r.EventIDs), reconciliation.MaxNamed))
	}
	errs = append(errs, validateEventIDs(r.EventIDs))
	if r.Limit < 0 {
		errs = append(errs, errors.New("Limit is negative"))
	}
	if !(r.PerSecond > 0 && r.PerSecond <= 1e6) { // NaN, too
		errs = append(errs, fmt.Errorf("PerSecond %g is not above 0 and at most 1000000", r.PerSecond))
	}
	return errors.Join(errs...)
}

// limit returns the most events that the repair may send.
func (r RepairRequest) limit() int64 {
	if r.Limit == 0 {
		return math.MaxInt64
	}
	return r.Limit
}

// exclusions are the events that a plan leaves out.
type exclusions struct {
	risk   risk
	passed passing
}

func (c *Client) planRepair(ctx context.Context, request *RepairRequest) (plan RepairReport, out exclusions, err error) {
	request.setDefaults()
	if logged, err := eventlog.InUse(ctx, c.db, c.config.Schema); err != nil || logged || c.config.Ledger.OtherBroker {
		return plan, out, cmp.Or(err, errNoRepair)
	}
	run, err := findings.FindRun(ctx, c.db, c.config.Schema, request.RunID)
	if err != nil {
		return plan, out, err
	}
	if run.State != reconciliation.RunDone {
		return plan, out, fmt.Errorf("run %s: %w: it is %s, but only a finished run has usable findings", run.ID, reconciliation.ErrNotFound, run.State)
	}
	request.RunID = run.ID
	plan = RepairReport{RunID: run.ID, Events: []RepairEvent{}}
	if out.risk, err = c.assess(ctx, *request); err != nil {
		return plan, out, err
	}
	plan.AtRisk = int64(len(out.risk.ids))
	events, found, err := c.pickEvents(ctx, c.db, *request, out.risk)
	if err != nil {
		return plan, out, err
	}
	if out.passed, err = c.findPassed(ctx, *request, events); err != nil {
		return plan, out, err
	}
	if len(out.passed.by) > 0 { // a running repair may have sent both events since the pick
		if events, found, err = c.pickEvents(ctx, c.db, *request, out.risk); err != nil {
			return plan, out, err
		}
	}
	for _, e := range events {
		if out.passed.has(e) {
			plan.addPassed(RepairEvent{EventID: e.ID, Shard: e.Shard, Position: e.Position, Topic: e.topic}, out.passed.by[e.ID])
		}
	}
	events = slices.DeleteFunc(events, out.passed.has)
	plan.Found, plan.Count = found, int64(len(events))
	plan.Skipped = plan.Found - plan.Count
	if request.Limit > 0 {
		plan.Count = min(plan.Count, request.Limit)
	}
	if plan.Found < int64(len(request.EventIDs)) {
		return plan, out, fmt.Errorf("%d of the %d named events: %w among the missing_in_topic findings of run %s", int64(len(request.EventIDs))-plan.Found,
			len(request.EventIDs), reconciliation.ErrNotFound, run.ID)
	}
	plan.confirm = confirmationOf(events[:plan.Count])
	for n, e := range events[:min(plan.Count, reconciliation.MaxPage)] {
		plan.Events = append(plan.Events, RepairEvent{N: int64(n + 1), EventID: e.ID, Shard: e.Shard, Position: e.Position, Topic: e.topic, Result: reconciliation.ResendWaiting})
	}
	return plan, out, nil
}

// arguments are $1 to $3 of repair_pick.sql.
func (r RepairRequest) arguments(atRisk []string) []any {
	return []any{r.RunID, pq.Array(r.EventIDs), pq.Array(atRisk)}
}

// RepairReport describes the result of a repair.
type RepairReport struct {
	RepairID string        `json:"repair_id"` // "" = there was nothing to send
	RunID    string        `json:"run_id"`
	Found    int64         `json:"found"`   // findings that were picked
	Count    int64         `json:"count"`   // events that were to be sent
	Sent     int64         `json:"sent"`    // acknowledged by the broker, and on record
	Skipped  int64         `json:"skipped"` // already resent, at risk of a second effect, passed, deleted, or after a failed event
	Failed   int64         `json:"failed"`  // refused by the broker: at most one
	Waiting  int64         `json:"-"`       // not sent, where the repair was interrupted
	Events   []RepairEvent `json:"events"`  // the first 1000 that were to be sent
	AtRisk   int64         `json:"at_risk"` // how many of Skipped are at risk of a second effect

	Passed       int64         `json:"passed"`                  // how many of Skipped a newer event of their key has passed
	PassedEvents []RepairEvent `json:"passed_events,omitempty"` // the first 1000 of those; N is 0 unless the event was passed during the repair

	confirm string // of a plan
}

// RepairEvent is one event of a repair. N is its number in the order of sending.
type RepairEvent struct {
	N         int64  `json:"n"`
	EventID   string `json:"event_id"`
	Shard     int16  `json:"shard"`
	Position  int64  `json:"position"`
	Topic     string `json:"topic,omitempty"` // with Partition and Offset, where the event was sent
	Partition *int32 `json:"partition,omitempty"`
	Offset    *int64 `json:"offset,omitempty"`
	Result    string `json:"result"` // "waiting", "sent", "skipped" or "failed"
	Detail    string `json:"detail,omitempty"`
}

// Repair resends the events that a run found missing in topics, with the same event_id, key, headers and payload. It first stores
// the selection with an audit entry. It then sends one event at a time, in order within each key, at the requested rate. Each
// acknowledged event gets a receipt in ledger_resend. The outbox row and its first receipt do not change. Reconcile afterwards to
// check the result.
//
// One repair runs at a time, under a lease, which it renews while the publisher waits for the broker. If ctx ends, Repair stops cleanly
// with the context's error. The next call, in any process, sends the rest. After a crash, only the event in flight may be sent twice.
// Repair skips events that were resent after the run's watermark, so an extra call sends nothing.
//
// Repair also skips events that could take effect twice, because their inbox rows may be deleted before the duplicate arrives. It asks
// this database and Config.Ledger.Peers. For other services it assumes the dedup window of this database's cleaners, 14 days by
// default. It skips the events that have used up about 95 % of that window. Name them in RepairRequest.EventIDs to send them anyway.
//
// Repair skips an event if its topic has a newer event of its key, even if you name it. It sends the others, and returns its report with
// ErrPassed. See RepairRequest.Override. The search for newer events reads the outbox from the first missing event on, and is repeated
// during the repair. A running relay can still pass an event between two searches.
//
// A repair and its preview load all selected findings to order them, whatever RepairRequest.Limit is. They need up to about 1 KB of
// memory for each.
//
// A kafka.Publisher without a Partitioner uses the outbox's. If no relay has stored that yet, Repair first calls its CheckPartitioner. It
// logs the warnings, and sends nothing if keys would move.
//
// The publisher may be nil for a preview, which then cannot check its partitioner. If the run is unknown or not done, or a named event
// is not among its findings, the error has the kind NotFound. See also ErrRepairHeld. A refusal or a connection error names its event.
func (c *Client) Repair(publisher ledger.Publisher, request RepairRequest) Change[RepairReport] {
	return Change[RepairReport]{
		invalid: request.Validate(),
		preview: func(ctx context.Context) (Preview[RepairReport], error) {
			plan, _, err := c.planRepair(ctx, new(request))
			if err != nil {
				return Preview[RepairReport]{}, fmt.Errorf("admin: preview repair: %w", err)
			}
			return Preview[RepairReport]{Count: plan.Count, Confirm: plan.confirm, Report: plan}, nil
		},
		explain: func(ctx context.Context, p *Preview[RepairReport]) error {
			return c.warnOfRepair(ctx, publisher, request, p)
		},
		apply: func(ctx context.Context, confirm string, by inbox.By) (RepairReport, error) {
			request := request
			request.by, request.confirm = by, confirm
			report, err := c.repair(ctx, publisher, request)
			if err = cmp.Or(err, report.passedError()); err == nil {
				return report, nil
			}
			if report.Sent > 0 {
				err = kind.Partly.Mark(err)
			}
			return report, fmt.Errorf("admin: repair: %w", err)
		},
	}
}

func (c *Client) repair(ctx context.Context, publisher ledger.Publisher, request RepairRequest) (report RepairReport, err error) {
	err = request.by.Validate()
	if publisher == nil {
		err = errors.Join(errors.New("the publisher is missing"), err)
	}
	if err != nil {
		return report, kind.Invalid.Mark(err)
	}
	plan, out, err := c.planRepair(ctx, &request)
	if err != nil {
		return report, err
	}
	report = RepairReport{RunID: plan.RunID, Found: plan.Found, Skipped: plan.Skipped, AtRisk: plan.AtRisk, Events: []RepairEvent{}}
	report.Passed, report.PassedEvents = plan.Passed, plan.PassedEvents
	if ctx, err = destination.Follow(ctx, c.db, c.config.Schema); err != nil {
		return report, err
	}
	if err := c.checkPartitioner(ctx, publisher, request, out.risk); err != nil {
		return report, err
	}
	r := &repairRun{Client: c, publisher: publisher, request: request, exclusions: out, report: &report}
	r.lease = lease.OnRow(c.db, c.query(repairRenewSQL), c.config.Ledger.Lease, reconciliation.ErrRepairLost)
	if err := c.beginRepair(ctx, request, r); err != nil || r.id == "" {
		return report, err
	}
	report.RepairID = r.id
	err = c.untilHalted(ctx, r.drive, func(ctx context.Context) postgres.Row {
		return postgres.QueryRow(ctx, c.db, c.query(repairHaltSQL), r.id)
	})
	settling, cancel := context.WithTimeout(context.WithoutCancel(ctx), postgres.SettleTimeout)
	defer cancel()
	ended := err == nil || errors.Is(err, reconciliation.ErrRefused) || errors.Is(err, reconciliation.ErrCancelled)
	n, endErr := postgres.Affected(postgres.Exec(settling, c.db, c.query(repairEndSQL), r.id, r.lease.Until, ended))
	if endErr == nil && n == 0 && ended {
		endErr = reconciliation.ErrRepairLost
	}
	if ended {
		report.Skipped, report.Waiting = report.Skipped+report.Waiting, 0
	}
	events, readErr := c.repairEvents(settling, r.id)
	report.Events = append(report.Events, events...)
	return report, errors.Join(err, endErr, readErr)
}

// beginRepair stores the events to send. If there are none, it leaves r.id empty.
func (c *Client) beginRepair(ctx context.Context, request RepairRequest, r *repairRun) error {
	id := uuid.Must(uuid.NewV7()).String()
	var until sql.NullTime
	var count int64
	err := postgres.Tx{}.Run(ctx, c.db, func(tx *sql.Tx) error {
		if err := reconciliation.RequirePrimary(ctx, tx); err != nil {
			return err
		}
		// This lock makes retention and other repairs wait.
		if err := postgres.OnlyRow(ctx, tx, reconciliation.BeginLockSQL, c.config.Schema, "ledger_control"); err != nil {
			return err
		}
		var unfinished string
		var driven bool
		switch err := tx.QueryRowContext(ctx, c.query(repairRunningSQL)).Scan(&unfinished, &driven); {
		case errors.Is(err, sql.ErrNoRows):
		case err != nil:
			return err
		case driven:
			return fmt.Errorf("%w: %s", ErrRepairHeld, unfinished)
		default:
			if _, err := tx.ExecContext(ctx, c.query(repairSupersedeSQL), unfinished); err != nil {
				return err
			}
		}
		events, _, err := c.pickEvents(ctx, tx, request, r.risk) // another repair may have sent some since the plan
		if err != nil {
			return err
		}
		events = slices.DeleteFunc(events, r.passed.has)
		count = min(int64(len(events)), request.limit())
		r.events = events[:count]
		if err := confirmation.Check(request.confirm, confirmationOf(r.events)); err != nil || count == 0 {
			return err
		}
		args := []any{id, request.RunID, request.by.Actor, request.by.Reason, request.PerSecond, c.config.Ledger.Lease.Milliseconds()}
		return tx.QueryRowContext(ctx, c.query(repairBeginSQL), slices.Concat(args, pickedColumns(r.events), []any{request.Override})...).Scan(&until)
	})
	if err != nil {
		return err
	}
	r.report.Count, r.report.Waiting = count, count
	if until.Valid {
		r.id = id
		r.lease.ID, r.lease.Until = id, until.Time
	}
	return nil
}

// repairEvents returns the first events of a repair, in order.
func (c *Client) repairEvents(ctx context.Context, repairID string) ([]RepairEvent, error) {
	events, err := postgres.Collect(ctx, c.db, func(e *RepairEvent) []any {
		return []any{&e.N, &e.EventID, &e.Shard, &e.Position, &e.Topic, &e.Partition, &e.Offset, &e.Result, &e.Detail}
	}, c.query(repairResultsSQL), repairID, 0, reconciliation.MaxPage)
	if err != nil {
		return nil, fmt.Errorf("list the events of %s: %w", repairID, err)
	}
	return events, nil
}

var errNoRepair = errors.New("a repair needs a broker whose topics a run can read: " +
	"give the consumer its events with millrace reconcile refill --not-received")
