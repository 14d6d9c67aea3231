package admintype

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/database/postgres"
	engine "github.com/millrace-go/millrace/internal/inbox"
)

// ReplayRequest selects the dead letters of a replay, and sets its limits.
type ReplayRequest struct {
	Selection

	// Override is your reason to replay events that can take effect twice, or fail again. Without it, a replay skips an event that is
	// older than admin.Config.DedupWindow, has reached admin.Config.MaxReplays, repeats an id with another payload, or corrects a poison
	// message.
	Override string
	// PerSecond limits the events released each second. The default is 50, the maximum 1000000.
	PerSecond float64
	// MaxErrorRatio stops the replay when more than this share of at least MinResults events has failed again. The defaults are 0.5
	// and 100. A ratio of 1 never stops.
	MaxErrorRatio float64
	MinResults    int
	// WithoutJob releases the one named event at once. No process has to drive it, and none records its result.
	WithoutJob bool
	// MaxChecked bounds the cost of a preview: with more events, it does not warn of newer versions that have taken effect. That check
	// takes a second for 100,000 events. The default is no limit.
	MaxChecked int64
}

// Validate returns an error that names every invalid field.
func (r ReplayRequest) Validate() error {
	errs := []error{r.Selection.Validate(), engine.NotNegative("MinResults", r.MinResults)}
	if r.Filter.State != "" && r.Filter.State != inbox.StateDead {
		errs = append(errs, errors.New("State must be empty or dead: only dead letters are replayed"))
	}
	if r.WithoutJob && len(r.Events) != 1 {
		errs = append(errs, errors.New("WithoutJob needs one event in Events"))
	}
	if !postgres.IsText(r.Override) {
		errs = append(errs, errors.New("Override has a NUL byte or invalid UTF-8"))
	}
	// The next two ranges are negated as a whole, so that they refuse NaN too.
	if !(r.PerSecond >= 0 && r.PerSecond <= 1e6) {
		errs = append(errs, fmt.Errorf("PerSecond %g is not between 0 and 1000000", r.PerSecond))
	}
	if !(r.MaxErrorRatio >= 0 && r.MaxErrorRatio <= 1) {
		errs = append(errs, fmt.Errorf("MaxErrorRatio %g is not between 0 and 1", r.MaxErrorRatio))
	}
	return errors.Join(errs...)
}

// ReplayJob describes a replay and its progress. The selection of events is frozen when the replay begins.
type ReplayJob struct {
	ID            string
	State         string          // "running", "stopped" (see StopReason), or "done" once every event has a result or it was cancelled
	Selection     json.RawMessage // the request's filter and limits
	By            inbox.By
	Override      string
	PerSecond     float64
	MaxErrorRatio float64
	StopReason    string
	Driven        bool // a process drives it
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

// ReplayEvent is one event of a replay, with its result.
type ReplayEvent struct {
	inbox.Ref
	N      int64  `json:"n"`      // its place in the order of the replay, from 1
	Result string `json:"result"` // waiting, released, done, failed (a dead letter again) or skipped
	// Detail is the error class of a failed event. For a skipped event it is the reason, as in ReplayPart.Refusal.
	Detail string     `json:"detail"`
	At     *time.Time `json:"at"`

	// Waits is "parked" if a released event has failed a round, and "blocked" if it waits behind another event of its key.
	Waits string `json:"waits,omitempty"`
	// Error is the last error of a failed or parked event, until a later replay releases it.
	Error string `json:"error,omitempty"`
}

// ReplayPart counts the selected events that share a consumer, topic, state and reason for refusal.
type ReplayPart struct {
	Consumer string `json:"consumer"`
	Topic    string `json:"topic"`
	State    string `json:"state"`   // "" = unknown
	Refusal  string `json:"refusal"` // "unknown", "not dead", "quarantined", "too old", "mismatch" or "poisoned"; "" = would be replayed
	Count    int    `json:"count"`
}
