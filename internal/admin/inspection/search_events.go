package inspection

import (
	"context"
	_ "embed"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/poison"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/header"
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

// Customer selects the events of a tenant, key and type. It ignores empty values.
func Customer(tenant, key, eventType string) Filter {
	metadata := map[string]string{event.TenantKey: tenant, event.PartitionKeyKey: key}
	maps.DeleteFunc(metadata, func(_, value string) bool { return value == "" })
	return Filter{Type: eventType, Metadata: metadata}
}

// hasValue reports whether the filter asks for more than a topic and a period.
func (f Filter) hasValue() bool { return f.Type != "" || len(f.Metadata) > 0 }

var lastDay = time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)

// args returns the first five parameters of a statement that takes a Filter, followed by more.
func (f Filter) args(more ...any) []any {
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

	Poisoned bool    // a PoisonQueue has taken it, and it is not repaired
	Record   *Record // set if the search has read the event from Kafka
}

// Own reports whether the event was found in the outbox.
func (e Event) Own() bool { return e.State != "" && e.Record == nil }

// DeadLetterRecord reports whether the event is the copy of a failed event for its dead-letter topic.
func (e Event) DeadLetterRecord() bool { return strings.HasPrefix(e.ID, header.DeadLetterPrefix) }

// Failures describes where the event is dead or waits, such as "dead in billing".
func (e Event) Failures() (failures []string) {
	for n, state := range e.States {
		if slices.Contains([]string{inbox.StateDead, inbox.StateParked, inbox.StateBlocked}, state) {
			failures = append(failures, state+" in "+e.Consumers[n])
		}
	}
	return failures
}

// newestEventFirst orders events as Describe does.
func newestEventFirst(a, b Event) int { return b.At.Compare(a.At) }

// DeadFirst moves the dead letters to the front.
func DeadFirst(events []Event) {
	alive := func(e Event) int {
		if slices.Contains(e.States, inbox.StateDead) {
			return 0
		}
		return 1
	}
	slices.SortStableFunc(events, func(a, b Event) int { return alive(a) - alive(b) })
}

func idsOf(events []Event) (ids []string) {
	for _, e := range events {
		ids = append(ids, e.ID)
	}
	return ids
}

// Describe returns the events that have these ids and meet the filter, the newest first. It leaves out unknown ids.
func (s Search) Describe(ctx context.Context, ids []string, f Filter, limit int) ([]Event, error) {
	return postgres.CollectPlanned(ctx, s.DB, postgres.IndexScans, func(e *Event) []any {
		return []any{&e.ID, &e.Topic, &e.Type, &e.Aggregate, &e.Version, &e.At, &e.Tenant, &e.Key, &e.RecordKey, &e.InboxState, &e.State, &e.Consumers, &e.States, &e.DueAt}
	}, s.statement(searchDescribeSQL), f.args(pq.Array(ids), limit)...)
}

// rows is like Describe, but keeps the order of the ids and says which events are poisoned.
func (s Search) rows(ctx context.Context, ids []string, f Filter) ([]Event, error) {
	events, err := s.Describe(ctx, ids, f, len(ids))
	if err != nil {
		return nil, err
	}
	slices.SortFunc(events, func(a, b Event) int { return slices.Index(ids, a.ID) - slices.Index(ids, b.ID) })
	return events, s.markPoisoned(ctx, events)
}

func (s Search) markPoisoned(ctx context.Context, events []Event) error {
	if len(events) == 0 {
		return nil
	}
	taken, err := poison.Read(ctx, s.DB, s.Schema, idsOf(events)...)
	for n, e := range events {
		events[n].Poisoned = taken[e.ID].Poisoned()
	}
	return err
}

// maxFailed is how many events of each state Failed reads.
const maxFailed = 20_000

// Clues select events. An event needs one of the values that are not empty.
type Clues struct {
	ID, IDStart                          string // Failed ignores these
	Aggregate                            string // ID or TYPE/ID
	Key, Trace, Correlation, Cause, UUID string

	Own bool // Failed also selects events that the outbox has
}

// Failed returns the dead, parked and blocked events whose stored headers match, the newest first. Only the inbox knows the events
// of other producers. partial says that a state has maxFailed events or more.
func (s Search) Failed(ctx context.Context, c Clues, f Filter, limit int) (ids []string, partial bool, err error) {
	args := f.args(c.Aggregate, c.Key, c.Trace, c.Correlation, c.Cause, c.UUID, c.Own, maxFailed, limit)
	_, err = postgres.CollectPlanned(ctx, s.DB, postgres.IndexScans, func(*struct{}) []any {
		return []any{(*pq.StringArray)(&ids), &partial}
	}, s.statement(searchFailedSQL), args...)
	return ids, partial, err
}

// unread describes the part of the outbox that a search has yet to read.
type unread struct {
	position int64      // the last, or 0 if no event is left
	at       *time.Time // when the newest event was written
	shards   pq.Int64Array
}

// below describes the outbox below a position.
func (s Search) below(ctx context.Context, position int64) (u unread, err error) {
	_, err = postgres.CollectPlanned(ctx, s.DB, postgres.IndexScans, func(*struct{}) []any {
		return []any{&u.position, &u.at, &u.shards}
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
