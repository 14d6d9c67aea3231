package admintype

import (
	"encoding/json"
	"time"

	"github.com/millrace-go/millrace/inbox"
)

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
	Result string `json:"result"` // waiting, released, done, failed (it died again) or skipped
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

// OvertakenEvent is a dead letter whose consumer has done a newer version of the same aggregate. Replaying it can overwrite newer data.
type OvertakenEvent struct {
	Consumer      string `json:"consumer"`
	EventID       string `json:"event_id"`
	AggregateType string `json:"aggregate_type"`
	AggregateID   string `json:"aggregate_id"`
	Version       int64  `json:"version"`
	DoneVersion   int64  `json:"done_version"` // the newest version that took effect
}
