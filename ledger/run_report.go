package ledger

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/reconciliation"
)

// Report is the result of a run. The report of an unfinished run has only the fields known so far.
type Report struct {
	RunID     string     `json:"run_id"`
	State     string     `json:"state"`           // "running", "done", "failed" or "abandoned"
	Error     string     `json:"error,omitempty"` // why it failed
	Watermark Watermark  `json:"watermark"`
	Since     *time.Time `json:"since"` // operations before were proven by earlier runs; nil = all are in this one

	// Broker is "postgres" or "other" if the run has read no topic, and has trusted the receipts. It is empty on Kafka.
	Broker string `json:"broker,omitempty"`

	Operations int64              `json:"operations"` // counted independently of the categories
	Sum        int64              `json:"sum"`        // of the categories
	Balanced   bool               `json:"balanced"`   // Sum equals Operations and no finding is open
	Categories map[Category]int64 `json:"categories"`
	States     map[string]int64   `json:"states"` // finer than Categories, such as "awaiting" or "dead"
	Sources    []SourceReport     `json:"sources"`
	Consumers  []ConsumerReport   `json:"consumers"`
	Topics     []TopicReport      `json:"topics"`
	Inputs     []InputReport      `json:"inputs,omitempty"`
	Peers      []PeerReport       `json:"peers,omitempty"`

	// Skips counts the events that consumers have skipped, and whose type has a route now. They have not taken effect: refill or dismiss
	// them. They do not change Balanced. In States, they are done at a consumer of this database, and unfinished at that of a peer.
	Skips []SkipReport `json:"skips,omitempty"`

	// NotCompared lists the consumers whose lost events are no findings. They do not change Balanced.
	NotCompared []NotComparedReport `json:"not_compared,omitempty"`

	OpenTransactions []OpenTransaction `json:"open_transactions"`
	Anomalies        []Finding         `json:"anomalies"`       // open and explained ones, the first 1000
	AnomaliesTotal   int64             `json:"anomalies_total"` // open ones
	Explained        int64             `json:"explained"`

	// Repaired counts the open findings that this run has seen put right, and RepairSeconds sums their ages. Expired counts the open
	// findings of "extra_in_topic" whose record is gone.
	Repaired      int64   `json:"repaired"`
	RepairSeconds float64 `json:"repair_seconds"`
	Expired       int64   `json:"expired"`

	Objective ObjectiveReport `json:"objective"`
	Seconds   float64         `json:"seconds"` // the duration of the run

	// Incremental says that the run continued the proof of earlier runs. Otherwise it read everything.
	Incremental bool `json:"incremental"`
	// EventsRead is how many events the run read from the outbox and classified.
	EventsRead int64 `json:"events_read"`
	// SliceRuns is how many runs like this one the rolling slice needs to read all proven data again. SliceSeconds is how long they
	// take, at the distance between this run and the previous one. Both are 0 unless the run is incremental.
	SliceRuns    int64   `json:"slice_runs"`
	SliceSeconds float64 `json:"slice_seconds"`
}

// Watermark is the moment that a run describes.
type Watermark struct {
	Time     time.Time `json:"time"`
	Snapshot string    `json:"snapshot"` // PostgreSQL's pg_snapshot
	LSN      string    `json:"lsn"`      // end of the write-ahead log just before; 0/0 if the server refuses to tell
}

// Category is the outcome of an operation. Each operation gets the first category that applies.
type Category string

// The categories.
const (
	NoIntent         Category = "no_intent"         // no event was written: an anomaly
	KnownFailure     Category = "known_failure"     // the source says that it failed; or its events were discarded or superseded
	Consumed         Category = "consumed"          // every consumer has done it
	PublishedPending Category = "published_pending" // published; some consumer has yet to do it, or nobody reads the topic
	NotPublished     Category = "not_published"     // not acknowledged by the broker
	Unknown          Category = "unknown"           // the evidence contradicts itself, or a peer cannot be asked
)

// categories maps each state to its category.
var categories = map[string]Category{
	reconciliation.StateNoEvent: NoIntent,

	reconciliation.StateFailedBySource: KnownFailure, reconciliation.StateDiscarded: KnownFailure, reconciliation.StateSuperseded: KnownFailure,

	reconciliation.StateDone: Consumed, reconciliation.StateOffsetCommitted: Consumed, reconciliation.StateCompacted: Consumed,

	reconciliation.StateAwaiting: PublishedPending, reconciliation.StateExpired: PublishedPending,
	reconciliation.StateNoConsumer: PublishedPending, reconciliation.StateParked: PublishedPending,
	reconciliation.StateBlocked: PublishedPending, reconciliation.StateDead: PublishedPending,

	reconciliation.StatePending: NotPublished, reconciliation.StateScheduled: NotPublished,
	reconciliation.StateRetrying: NotPublished, reconciliation.StateRelayBlocked: NotPublished,
	reconciliation.StateQuarantined: NotPublished,

	reconciliation.StateMissing: Unknown, reconciliation.StateUnknown: Unknown,
}

// leastFarFirst lists the states of events from least to most advanced. If several states apply, the first in this list
// counts.
var leastFarFirst = []string{
	reconciliation.StateMissing, reconciliation.StateUnknown, reconciliation.StateQuarantined,
	reconciliation.StateRelayBlocked, reconciliation.StateRetrying, reconciliation.StateScheduled, reconciliation.StatePending,
	reconciliation.StateDead, reconciliation.StateParked, reconciliation.StateBlocked, reconciliation.StateExpired,
	reconciliation.StateAwaiting, reconciliation.StateNoConsumer, reconciliation.StateDiscarded, reconciliation.StateSuperseded,
	reconciliation.StateCompacted, reconciliation.StateOffsetCommitted, reconciliation.StateDone,
}

// categorize sums the states by category and returns every category. An unrecognised state counts as Unknown.
func categorize(states map[string]int64) map[Category]int64 {
	sums := map[Category]int64{NoIntent: 0, KnownFailure: 0, Consumed: 0, PublishedPending: 0, NotPublished: 0, Unknown: 0}
	for state, n := range states {
		category, known := categories[state]
		if !known {
			category = Unknown
		}
		sums[category] += n
	}
	return sums
}

// SourceReport counts the operations of one source by category. The source "outbox" has the events that no Source covers.
type SourceReport struct {
	Name       string             `json:"name"`
	Operations int64              `json:"operations"`
	Categories map[Category]int64 `json:"categories"`
}

// TopicReport describes the part of a partition that a run covers. An incremental run estimates Records if old records have gone.
type TopicReport struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Start     int64  `json:"start"` // the first offset that had not expired
	End       int64  `json:"end"`   // the end offset, read after the run's watermark
	Records   int64  `json:"records"`
	Compacted bool   `json:"compacted,omitempty"`
}

// OpenTransaction is a transaction that was open at the watermark. Its events are neither counted nor reported as missing.
type OpenTransaction struct {
	ID          string `json:"id"`            // of the transaction, or the name under which it was prepared
	PID         int    `json:"pid,omitempty"` // of the server process; 0 = it is prepared
	AgeMS       int64  `json:"age_ms"`        // 0 = this role may not see it
	Application string `json:"application"`
}

// ConsumerReport describes a consumer's progress with the events of its topics.
type ConsumerReport struct {
	Name   string           `json:"name"` // in a peer: "PEER/CONSUMER", or "PEER/*" while its consumers are not known
	Peer   string           `json:"peer,omitempty"`
	Events int64            `json:"events"`
	States map[string]int64 `json:"states"`
}

// SkipReport counts the events of one type that a consumer has skipped, and that nobody has refilled or dismissed.
type SkipReport struct {
	Consumer string `json:"consumer"` // in a peer: "PEER/CONSUMER"
	Topic    string `json:"topic"`
	Type     string `json:"event_type"`
	Events   int64  `json:"events"` // at most 100,000
}

// Objective is your goal for the time from an event's commit to its acknowledgement.
type Objective struct {
	Target float64       // share of events, above 0 and at most 1, default 0.999
	Within time.Duration // time allowed after an event is written or due, default 30 s
	Window time.Duration // events written this recently before the watermark count, default 24 h
}

func (o *Objective) setDefaults() {
	o.Target = cmp.Or(o.Target, 0.999)
	o.Within = cmp.Or(o.Within, 30*time.Second)
	o.Window = cmp.Or(o.Window, 24*time.Hour)
}

// Validate returns an error that names every invalid field.
func (o Objective) Validate() error {
	o.setDefaults()
	var errs []error
	if !(o.Target > 0 && o.Target <= 1) { // NaN, too
		errs = append(errs, fmt.Errorf("Objective.Target %g is not above 0 and at most 1", o.Target))
	}
	if o.Within < time.Millisecond {
		errs = append(errs, errors.New("Objective.Within is below 1 ms"))
	}
	if o.Window < time.Millisecond {
		errs = append(errs, errors.New("Objective.Window is below 1 ms"))
	}
	return errors.Join(errs...)
}

// ObjectiveReport compares the events with the Objective. An event without a receipt counts only in OldestPendingMS.
type ObjectiveReport struct {
	Target          float64 `json:"target"`
	WithinMS        int64   `json:"within_ms"`
	Published       int64   `json:"published"` // events written within the window, with a receipt
	Late            int64   `json:"late"`      // published events that took longer than WithinMS
	Ratio           float64 `json:"ratio"`     // of those, the share in time; 1 if there were none
	OldestPendingMS int64   `json:"oldest_pending_ms"`
}

//go:embed sql/stored.sql
var storedSQL string

// Report returns the report of a run, or inbox.ErrNotFound. An empty runID means the newest run. The report includes explanations given
// after the run ended. It is incomplete if the run is not done.
func (l *Ledger) Report(ctx context.Context, runID string) (Report, error) {
	return l.storedReport(ctx, runID, false)
}

// storedReport returns the report of the run that stored selects.
func (l *Ledger) storedReport(ctx context.Context, runID string, done bool) (Report, error) {
	s, err := l.stored(ctx, runID, done)
	if err != nil {
		return Report{}, fmt.Errorf("ledger: report: %w", err)
	}
	var p plan
	if err := json.Unmarshal([]byte(s.plan), &p); err != nil {
		return Report{}, fmt.Errorf("ledger: report: %w", err)
	}
	report := p.report()
	report.RunID, report.Watermark, report.Since, report.Seconds = s.id, s.watermark, s.since, s.seconds
	report.Watermark.Time = s.watermark.Time.UTC()
	if s.report.Valid {
		if err := json.Unmarshal([]byte(s.report.String), &report); err != nil {
			return Report{}, fmt.Errorf("ledger: report: %w", err)
		}
	}
	report.State, report.Error, report.Balanced, report.AnomaliesTotal, report.Explained = s.state, s.failure, s.balanced, s.open, s.explained
	report.Anomalies, err = findings(ctx, l.db, l.query(reconciliation.FindingsSQL), s.id, "", "", true, 0, reconciliation.MaxPage)
	if err != nil {
		return Report{}, fmt.Errorf("ledger: report: %w", err)
	}
	return report, nil
}

// storedRun is a run as the table has it.
type storedRun struct {
	id, state, failure, plan string
	watermark                Watermark
	since                    *time.Time
	report                   sql.NullString
	balanced                 bool
	open, explained          int64
	seconds                  float64
}

// stored reads a run. An empty runID means the newest. With done set, only runs that are done count.
func (l *Ledger) stored(ctx context.Context, runID string, done bool) (storedRun, error) {
	var s storedRun
	if runID != "" {
		parsed, err := uuid.Parse(runID)
		if err != nil {
			return s, fmt.Errorf("run %q: %w", runID, reconciliation.ErrNotFound)
		}
		runID = parsed.String()
	}
	err := postgres.QueryRow(ctx, l.db, l.query(storedSQL), runID, done).Scan(&s.id, &s.state, &s.watermark.Snapshot, &s.watermark.LSN, &s.watermark.Time, &s.since,
		&s.plan, &s.report, &s.failure, &s.balanced, &s.open, &s.explained, &s.seconds)
	if errors.Is(err, sql.ErrNoRows) {
		err = fmt.Errorf("run %q: %w", runID, reconciliation.ErrNotFound)
	}
	return s, err
}
