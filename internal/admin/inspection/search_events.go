package inspection

import (
	"context"
	_ "embed"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	//go:embed sql/filter_outbox.sql
	filterOutboxSQL string
	//go:embed sql/filter_inbox.sql
	filterInboxSQL string
	//go:embed sql/search_describe.sql
	searchDescribeSQL string
	//go:embed sql/search_failed.sql
	searchFailedSQL string
	//go:embed sql/search_unread.sql
	searchUnreadSQL string
)

// Filter has conditions that an event must all meet. The zero Filter selects every event.
type Filter struct {
	Topic, Type  string
	Since, Until time.Time         // when the event was written or, if the outbox lacks it, received
	Metadata     map[string]string // also with the keys that have columns, such as the tenant
}

var lastDay = time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)

// Args returns the first five parameters of a statement that takes a Filter, followed by more.
func (f Filter) Args(more ...any) []any {
	until := f.Until
	if until.IsZero() {
		until = lastDay
	}
	metadata := []byte("{}")
	if len(f.Metadata) > 0 {
		metadata, _ = json.Marshal(f.Metadata) // a map of strings always has an encoding
	}
	return append([]any{f.Topic, f.Type, f.Since, until, string(metadata)}, more...)
}

// Event is one row of a search's result.
type Event struct {
	ID, Topic, Type, Aggregate, Tenant string
	Version                            int64
	At                                 time.Time
	DueAt                              *time.Time // of a delayed event that is not sent yet
	Key                                []byte     // from the outbox or from a header
	State                              string     // in the outbox, or "" if the outbox lacks the event; or InTopic

	// If the outbox lacks the event, one consumer's row describes it.
	InboxState string
	RecordKey  []byte // another producer can put anything there, so it counts as content

	Consumers, States pq.StringArray // each consumer that knows the event, and its state there

	Record *Record // set if the search has read the event from Kafka
}

// Failures describes where the event is dead or waits, such as "dead in billing".
func (e Event) Failures() (failures []string) {
	for n, state := range e.States {
		if slices.Contains([]string{inbox.StateDead, inbox.StateParked, inbox.StateBlocked}, state) {
			failures = append(failures, state+" in "+e.Consumers[n])
		}
	}
	return failures
}

// NewestFirst orders events as Describe does.
func NewestFirst(a, b Event) int { return b.At.Compare(a.At) }

// Describe returns the events that have these ids and meet the filter, the newest first. It leaves out unknown ids.
func (s Search) Describe(ctx context.Context, ids []string, f Filter, limit int) ([]Event, error) {
	return postgres.CollectPlanned(ctx, s.DB, postgres.IndexScans, func(e *Event) []any {
		return []any{&e.ID, &e.Topic, &e.Type, &e.Aggregate, &e.Version, &e.At, &e.Tenant, &e.Key, &e.RecordKey, &e.InboxState, &e.State, &e.Consumers, &e.States, &e.DueAt}
	}, s.statement(searchDescribeSQL), f.Args(pq.Array(ids), limit)...)
}

// MaxFailed is how many events of each state Failed reads.
const MaxFailed = 20_000

// Clues select failed events. An event needs one of the values that are not empty.
type Clues struct {
	Aggregate                            string // ID or TYPE/ID
	Key, Trace, Correlation, Cause, UUID string

	Own bool // also select events that the outbox has
}

// Failed returns the dead, parked and blocked events whose stored headers match, the newest first. Only the inbox knows the events
// of other producers. partial says that a state has MaxFailed events or more.
func (s Search) Failed(ctx context.Context, c Clues, f Filter, limit int) (ids []string, partial bool, err error) {
	args := f.Args(c.Aggregate, c.Key, c.Trace, c.Correlation, c.Cause, c.UUID, c.Own, MaxFailed, limit)
	_, err = postgres.CollectPlanned(ctx, s.DB, postgres.IndexScans, func(*struct{}) []any {
		return []any{(*pq.StringArray)(&ids), &partial}
	}, s.statement(searchFailedSQL), args...)
	return ids, partial, err
}

// Unread describes the part of the outbox that a search has yet to read.
type Unread struct {
	Position int64      // the last, or 0 if no event is left
	At       *time.Time // when the newest event was written

	shards pq.Int64Array
}

// Below describes the outbox below a position.
func (s Search) Below(ctx context.Context, position int64) (u Unread, err error) {
	_, err = postgres.CollectPlanned(ctx, s.DB, postgres.IndexScans, func(*struct{}) []any {
		return []any{&u.Position, &u.At, &u.shards}
	}, s.statement(searchUnreadSQL), position)
	return u, err
}

// statement fills in the terms that the searches share. Each term's file explains it.
func (s Search) statement(template string) string {
	template = strings.ReplaceAll(template, "{{outbox_filter}}", withoutHeader(filterOutboxSQL))
	template = strings.ReplaceAll(template, "{{inbox_filter}}", withoutHeader(filterInboxSQL))
	template = hasText.ReplaceAllString(template, hasTextSQL)
	return postgres.Statement(template, s.Schema)
}

func withoutHeader(term string) string {
	for strings.HasPrefix(term, "--") {
		_, term, _ = strings.Cut(term, "\n")
	}
	return strings.TrimSpace(term)
}
