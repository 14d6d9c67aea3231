package inbox

import (
	"context"
	"encoding/json"
	"time"

	"github.com/millrace-go/millrace/internal/inboxops"
)

// Replay makes one dead letter due again, for its own consumer only. That consumer's Subscriber emits it with the same event_id,
// payload and headers. The event gets one round: if it fails, it is dead again. The exception is a route of handlers.Call, which by
// default retries the event for another day.
//
// Deliveries with the same record key wait for the event. If you replay several events of one key, the first is handled and the
// others wait in the order they failed. If the event is parked again, its consumer's Policy decides whether they still wait. The
// change and its audit row are atomic. Unlike BeginReplay, Replay refuses no event for its age, its replays or a payload mismatch.
//
// Replay returns ErrNotFound if the consumer has no row for the event, and ErrNotDead if the event is not dead.
func (s *Store) Replay(ctx context.Context, consumer, eventID string, by By) error {
	return s.operations.Replay(ctx, consumer, eventID, by)
}

// By says who asks for a change, and why. Both are written to the audit table.
type By struct {
	Actor  string
	Reason string
}

// Validate returns an error that names every invalid field: both are required.
func (b By) Validate() error { return inboxops.ValidateBy(b) }

// BeginReplay freezes a selection: it stores the list of the events that match now, in the order they failed. It releases nothing: a
// Replayer does that. Events that may not be replayed get the result "skipped" and a reason. One transaction writes the replay, its
// events and an audit row.
//
// BeginReplay returns ErrUnexpectedCount if request.Expect is not met, and ErrNotFound if the selection is empty.
func (s *Store) BeginReplay(ctx context.Context, request ReplayRequest, by By) (ReplayJob, error) {
	job, err := s.operations.BeginReplay(ctx, request.inner(), by)
	return publicJob(job), err
}

// ReplayRequest selects the events of a replay and sets its limits.
type ReplayRequest struct {
	Selection

	// DedupWindow refuses events whose inbox row is older than this. Rows that other effects need to detect a duplicate may be gone
	// by then. The default is 14 days.
	DedupWindow time.Duration
	// MaxReplays refuses events that have been replayed this many times. The default is 5.
	MaxReplays int
	// Override is your reason to ignore DedupWindow and MaxReplays, and to replay a payload mismatch. If it is empty, all three are refused.
	Override string

	// PerSecond is how many events are released per second, at most 1,000,000. The default is 50.
	PerSecond float64
	// MaxErrorRatio stops the replay when more than this share of its events fail again. An event that is parked again counts as
	// failed until it has a result, unless its handler has returned event.RetryAfter. The default is 0.5. With 1, failures never stop
	// the replay.
	MaxErrorRatio float64
	// MinResults is how many events must have a result before MaxErrorRatio applies. The default is 100.
	MinResults int

	// Expect is the number of events that you expect to replay. If the number differs, nothing is replayed and the error is
	// ErrUnexpectedCount. Nil accepts any number.
	Expect *int
}

// Validate returns an error that names every invalid field.
func (r ReplayRequest) Validate() error { return r.inner().Validate() }

func (r ReplayRequest) inner() inboxops.ReplayRequest {
	return inboxops.ReplayRequest{
		Selection: r.Selection.inner(), DedupWindow: r.DedupWindow, MaxReplays: r.MaxReplays, Override: r.Override,
		PerSecond: r.PerSecond, MaxErrorRatio: r.MaxErrorRatio, MinResults: r.MinResults, Expect: r.Expect,
	}
}

// ReplayJob describes a replay and its progress. The selection of events is frozen when the replay begins.
type ReplayJob struct {
	ID            string
	State         string          // "running", "stopped" (see StopReason), or "done" once every event has a result or it was cancelled
	Selection     json.RawMessage // the request's filter and limits
	By            By
	Override      string
	PerSecond     float64
	MaxErrorRatio float64
	StopReason    string
	Driven        bool // a Replayer has its lease
	CreatedAt     time.Time
	UpdatedAt     time.Time // when it began, was resumed, stopped or was done

	// These fields count events by result. Quarantined is the part of Skipped that had reached MaxReplays. It has nothing to do with
	// the outbox's quarantine.
	Total, Waiting, Released, Done, Failed, Skipped, Quarantined int
	// Parked is the part of Released that its consumer has tried, and has parked for another round.
	Parked int

	// StoppedBy names the operator who stopped or cancelled the replay. It is empty if too many events failed.
	StoppedBy string
}

func publicJob(j inboxops.ReplayJob) ReplayJob {
	return ReplayJob{
		ID: j.ID, State: j.State, Selection: j.Selection, By: j.By, Override: j.Override, PerSecond: j.PerSecond,
		MaxErrorRatio: j.MaxErrorRatio, StopReason: j.StopReason, Driven: j.Driven, CreatedAt: j.CreatedAt, UpdatedAt: j.UpdatedAt,
		Total: j.Total, Waiting: j.Waiting, Released: j.Released, Done: j.Done, Failed: j.Failed, Skipped: j.Skipped,
		Quarantined: j.Quarantined, Parked: j.Parked, StoppedBy: j.StoppedBy,
	}
}
