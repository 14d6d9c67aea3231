package inboxstore

// A replay gives dead letters to their consumer again, by making their rows parked. Store.Replay does that for one event. For many
// events, a replay is a job:
//
//   - This file has the previews that show an operator what the job would do.
//   - replay_job.go stores the job with its list of events, and reports its progress.
//   - replayer.go finds jobs and takes their leases. replay_run.go works through one job.

import (
	"cmp"
	"context"
	_ "embed"
	"encoding/json"

	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/internal/admin/confirmation"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/inbox"
)

// replayArguments returns $1 to $17 of replay_pick.sql. That file selects the events, and every preview appends its own query to it.
func (s *Store) replayArguments(r admintype.ReplayRequest) []any {
	ignoreLimits := r.Override != ""
	return append(selectionArguments(r.Selection), s.config.DedupWindow.Milliseconds(), s.config.MaxReplays, ignoreLimits)
}

// record returns the JSON form of the request that is stored with the replay.
func (s *Store) record(r admintype.ReplayRequest) (string, error) {
	record := map[string]any{
		"dedup_window_ms": s.config.DedupWindow.Milliseconds(), "max_replays": s.config.MaxReplays, "min_results": cmp.Or(r.MinResults, 100),
	}
	for name, value := range map[string]string{
		"consumer": r.Filter.Consumer, "topic": r.Filter.Topic, "event_id": r.Filter.EventID, "error_class": r.Filter.ErrorClass,
		"fingerprint": r.Filter.Fingerprint, "owner": r.Filter.Owner, "event_type": r.Filter.EventType, "tenant": r.Filter.Tenant,
	} {
		if value != "" {
			record[name] = value
		}
	}
	if !r.Filter.Since.IsZero() {
		record["since"] = r.Filter.Since.UTC()
	}
	if !r.Filter.Until.IsZero() {
		record["until"] = r.Filter.Until.UTC()
	}
	if r.Filter.Error != "" || r.Filter.Pattern != "" {
		record["by_error"] = true // the text itself is not stored, because it may have personal data
	}
	if r.Filter.Key != "" {
		record["by_key"] = true // the key itself is not stored, because it may be personal data, or not text
	}
	if r.Events != nil {
		record["named"] = len(r.Events)
	}
	encoded, err := json.Marshal(record)
	return string(encoded), err
}

// These are the reasons why a replay skips a selected event.
const (
	RefusedUnknown     = "unknown"     // the consumer has no row for it
	RefusedNotDead     = "not dead"    // the event is in another state
	RefusedQuarantined = "quarantined" // it was replayed as often as is allowed
	RefusedTooOld      = "too old"     // its inbox row is older than the dedup window
	RefusedMismatch    = "mismatch"    // the consumer has its event_id with another payload, so the event could take effect twice
	RefusedPoisoned    = "poisoned"    // it corrects an event whose poison message may take effect too
)

var (
	//go:embed sql/replay_pick.sql
	replayPickSQL string
	//go:embed sql/replay_plan.sql
	replayPlanSQL string
	//go:embed sql/replay_refused.sql
	replayRefusedSQL string
	//go:embed sql/replay_overtaken.sql
	replayOvertakenSQL string
	//go:embed sql/replay_calls.sql
	replayCallsSQL string
)

// replayErrorsSQL is appended to replay_pick.sql. It returns the errors of the events that would be replayed, as countErrors needs
// them.
const replayErrorsSQL = `select consumer, topic, coalesce(fingerprint, 'none'), coalesce(last_error, '') from picked where refusal is null`

// ReplayPlan is what BeginReplay would do.
type ReplayPlan struct {
	Count   int                     // events that would be replayed
	Confirm string                  // names those events, for BeginReplay
	Parts   []admintype.ReplayPart  // counts of all selected events
	Refused []admintype.ReplayEvent // the first 1000 events that would be skipped
	Errors  []admintype.ErrorCount  // the last errors of the events that would be replayed
}

// previewSQL returns a statement that selects the dead letters of a request, as the table picked, and then runs query on them.
func (s *Store) previewSQL(query string) string {
	return s.filtered(replayPickSQL+query, inbox.StateDead)
}

// PlanReplay says what BeginReplay would do. Nothing is locked or written.
func (s *Store) PlanReplay(ctx context.Context, request admintype.ReplayRequest) (ReplayPlan, error) {
	var plan ReplayPlan
	var digest string
	args := s.replayArguments(request)
	// Each of the two statements reads every selected event, so they run at the same time.
	var counting errgroup.Group
	counting.Go(func() (err error) {
		plan.Errors, err = s.countErrors(ctx, s.previewSQL(replayErrorsSQL), args)
		return err
	})
	parts, err := postgres.Collect(ctx, s.db, func(p *admintype.ReplayPart) []any {
		return []any{&p.Consumer, &p.Topic, &p.State, &p.Refusal, &p.Count, &digest}
	}, s.previewSQL(replayPlanSQL), args...)
	if err := cmp.Or(err, counting.Wait()); err != nil {
		return ReplayPlan{}, failed("plan replay", err)
	}
	refused := 0
	for _, part := range parts {
		if part.Refusal == "" {
			plan.Count += part.Count
		} else {
			refused += part.Count
		}
	}
	plan.Parts, plan.Confirm = parts, confirmation.Counted(int64(plan.Count), digest)
	if refused == 0 {
		return plan, nil
	}
	plan.Refused, err = postgres.Collect(ctx, s.db, func(e *admintype.ReplayEvent) []any {
		e.Result = "skipped"
		return []any{&e.Consumer, &e.EventID, &e.Detail}
	}, s.previewSQL(replayRefusedSQL), args...)
	return plan, failed("plan replay", err)
}

// OvertakenEvent is a dead letter whose consumer has done a newer version of the same aggregate. Replaying it can overwrite newer data.
type OvertakenEvent struct {
	Consumer      string `json:"consumer"`
	EventID       string `json:"event_id"`
	AggregateType string `json:"aggregate_type"`
	AggregateID   string `json:"aggregate_id"`
	Version       int64  `json:"version"`
	DoneVersion   int64  `json:"done_version"` // the newest version that took effect
}

// Overtaken returns the first 1000 overtaken events among those that a request would replay, and their total number. It reads the
// versions from the outbox, so it needs an operator's privileges and knows only events that are in this schema's outbox.
func (s *Store) Overtaken(ctx context.Context, request admintype.ReplayRequest) (events []OvertakenEvent, total int, err error) {
	events, err = postgres.Collect(ctx, s.db, func(e *OvertakenEvent) []any {
		return []any{&e.Consumer, &e.EventID, &e.AggregateType, &e.AggregateID, &e.Version, &e.DoneVersion, &total}
	}, s.previewSQL(replayOvertakenSQL), s.replayArguments(request)...)
	return events, total, failed("overtaken", err)
}

// UnknownCalls counts the events that a request would replay although they have a call whose outcome is unknown. A replay makes that
// call again with the same idempotency key, which the provider may have forgotten.
func (s *Store) UnknownCalls(ctx context.Context, request admintype.ReplayRequest) (events int, err error) {
	err = postgres.QueryRow(ctx, s.db, s.previewSQL(replayCallsSQL), s.replayArguments(request)...).Scan(&events)
	return events, failed("unknown calls", err)
}
