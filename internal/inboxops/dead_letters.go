package inboxops

// This file lets an operator read the inbox: a page of events (List), one whole event (Show), or all of a selection as a file
// (Export). filter.go has the filter that selects the events.

import (
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/millrace-go/millrace/internal/base/sentinel"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/inbox"
)

// DeadLetter is an inbox row as List and Show return it. Despite the name, the event can be in any state.
type DeadLetter struct {
	Consumer string
	EventID  string // identifies the row; Headers has the record's own event_id, if any
	State    string // "dead", "parked" or "blocked"; from Show also "done", "superseded" and "discarded"

	Topic      string
	Partition  *int32
	Offset     *int64
	RecordTime *time.Time

	// These fields hold the event's content, which is removed once the event is done. List omits Payload and Headers.
	Key          []byte // nil if the event has no key
	Payload      []byte // nil for a tombstone
	PayloadBytes int64
	Headers      map[string]string

	Attempts int
	Deaths   int // how often the event has become a dead letter
	Replays  int
	DueAt    *time.Time // when a parked event is tried next
	// Running means that a process has claimed the parked event, and has been alive in the last minute. DueAt is then the end of that claim.
	Running bool

	ErrorClass string // one of the Class constants
	FirstError string
	LastError  string
	Stack      string // List leaves it out

	// Each of these fields is empty if it does not apply.
	Fingerprint string // identifies the kind of the last error, and is the same for all events that failed alike
	Owner       string // the person or team that repairs the event
	CorrectedBy string // the event_id that took the place of a superseded event
	ReplayID    string // the latest replay that has released the event

	// Only Show sets these two. Skip is SkipOpen or SkipDismissed for a skipped event, and otherwise empty. UnroutedType is the type
	// of an event that a process had no route for: the event was skipped, or left to another process.
	Skip, UnroutedType string

	// Rounds counts the finished rounds since the event was parked or last replayed. It includes those that event.RetryAfter ended,
	// which add nothing to Attempts. Only Show sets it.
	Rounds int

	CreatedAt time.Time
	UpdatedAt time.Time
	// HandledBefore is when the event last took effect before a refill gave it to the consumer again, or nil. Only Trace sets it.
	HandledBefore *time.Time

	// EventType and Tenant come from the headers, as in Filter. List sets them too.
	EventType, Tenant string
}

// scan reads a row of list.sql or show.sql into d. Both begin with the same columns. more has the destinations for the further
// columns of show.sql.
func (d *DeadLetter) scan(scan postgres.Scan, more ...any) error {
	var class, first, last, fingerprint, owner, correctedBy, replayID sql.NullString
	columns := []any{
		&d.Consumer, &d.EventID, &d.State, &d.Topic, &d.Partition, &d.Offset, &d.RecordTime, &d.Key, &d.PayloadBytes,
		&d.Attempts, &d.Deaths, &d.Replays, &d.DueAt, &class, &first, &last, &d.CreatedAt, &d.UpdatedAt,
		&fingerprint, &owner, &correctedBy, &replayID, &d.EventType, &d.Tenant, &d.Running,
	}
	err := scan(append(columns, more...)...)
	d.ErrorClass, d.FirstError, d.LastError = class.String, first.String, last.String
	d.Fingerprint, d.Owner, d.CorrectedBy, d.ReplayID = fingerprint.String, owner.String, correctedBy.String, replayID.String
	return err
}

// Ref names one event of one consumer.
type Ref = struct {
	Consumer string `json:"consumer"`
	EventID  string `json:"event_id"`
}

// refColumns turns references into two parallel arrays for a statement, without repeats. It drops names that PostgreSQL cannot
// store, because no row can have them.
func refColumns(list []Ref) (consumers, eventIDs []string) {
	consumers, eventIDs = []string{}, []string{}
	seen := make(map[Ref]bool, len(list))
	for _, r := range list {
		if seen[r] || !postgres.IsText(r.Consumer) || !postgres.IsText(r.EventID) {
			continue
		}
		seen[r] = true
		consumers, eventIDs = append(consumers, r.Consumer), append(eventIDs, r.EventID)
	}
	return consumers, eventIDs
}

// Cursor is a place in a listing.
type Cursor = struct {
	UpdatedAt time.Time
	Consumer  string
	EventID   string
}

// Cursor returns the value of Filter.After that continues a listing after d.
func (d DeadLetter) Cursor() Cursor {
	return Cursor{UpdatedAt: d.UpdatedAt, Consumer: d.Consumer, EventID: d.EventID}
}

// NoFingerprint stands for the fingerprint of a dead letter that was stored without one.
const NoFingerprint = "none"

// MaxPage is the largest number of events that one call of List returns.
const MaxPage = 1000

var (
	//go:embed sql/list.sql
	listSQL string
	//go:embed sql/show.sql
	showSQL string
)

// ErrNotFound means that the consumer has no row for the event, or that the replay does not exist.
var ErrNotFound = sentinel.New(sentinel.NotFound, "not found")

// List returns one page of the events that match filter, ordered by UpdatedAt, oldest first.
func (s *Store) List(ctx context.Context, filter Filter) ([]DeadLetter, error) {
	filter.setDefaults()
	if err := filter.Validate(); err != nil {
		return nil, fmt.Errorf("inbox: list: %w", err)
	}
	query := s.filtered(listSQL, filter.State) // with the filter's conditions written in
	args := append(filter.arguments(), filter.After.UpdatedAt, filter.After.Consumer, filter.After.EventID, filter.Limit)
	var page []DeadLetter
	err := postgres.Each(ctx, s.db, query, args, func(scan postgres.Scan) error {
		page = append(page, DeadLetter{})
		return page[len(page)-1].scan(scan)
	})
	if err != nil {
		return nil, fmt.Errorf("inbox: list: %w", err)
	}
	return page, nil
}

// Show returns one consumer's whole row for an event, in any state. It returns ErrNotFound if there is no row.
func (s *Store) Show(ctx context.Context, consumer, eventID string) (DeadLetter, error) {
	var (
		d         DeadLetter
		headers   []byte
		stack     sql.NullString
		tombstone bool
	)
	if !postgres.IsText(consumer) || !postgres.IsText(eventID) { // no row can have such a name, and the query would fail
		return DeadLetter{}, fmt.Errorf("inbox: show: %w", ErrNotFound)
	}
	row := postgres.QueryRow(ctx, s.db, s.SQL(showSQL), consumer, eventID)
	err := d.scan(row.Scan, &d.Payload, &tombstone, &headers, &stack, &d.Skip, &d.UnroutedType, &d.Rounds)
	if errors.Is(err, sql.ErrNoRows) {
		err = ErrNotFound
	}
	if err == nil && headers != nil { // the row of an event that is done has neither headers nor payload
		d.Payload = inbox.Present(d.Payload, tombstone) // nil only for a tombstone, and not for an empty payload
		d.Headers, err = inbox.DecodeHeaders(headers)
	}
	if err != nil {
		return DeadLetter{}, fmt.Errorf("inbox: show: %w", err)
	}
	d.Stack = stack.String
	return d, nil
}

// exported is an event as Export writes it.
type exported struct {
	Ref
	State       string          `json:"state"`
	Topic       string          `json:"topic"`
	Partition   *int32          `json:"partition"`
	Offset      *int64          `json:"offset"`
	RecordTime  *time.Time      `json:"record_time"`
	Key         []byte          `json:"key_base64"`     // null = no key
	Payload     []byte          `json:"payload_base64"` // null = a tombstone
	Headers     json.RawMessage `json:"headers"`
	Attempts    int             `json:"attempts"`
	Deaths      int             `json:"deaths"`
	Replays     int             `json:"replays"`
	ErrorClass  string          `json:"error_class"`
	Fingerprint string          `json:"fingerprint"`
	FirstError  string          `json:"first_error"`
	LastError   string          `json:"last_error"`
	Stack       string          `json:"stack"`
	Owner       string          `json:"owner"`
	CreatedAt   time.Time       `json:"created_at"`
	UpdatedAt   time.Time       `json:"updated_at"`
}

// Export writes all events that match filter as JSON lines, in the order of List, and returns their number. It ignores
// filter.Limit. Key and payload are in base64. A header is text, or {"base64": ...} if its bytes are not text.
//
// Export keeps one payload in memory at a time. Events that are replayed during the export may be missing.
func (s *Store) Export(ctx context.Context, filter Filter, w io.Writer) (written int, err error) {
	filter.Limit = 100 // the size of a page; the loop reads all pages
	filter.setDefaults()
	encoder := json.NewEncoder(w)
	encoder.SetEscapeHTML(false)
	for {
		page, err := s.List(ctx, filter)
		if err != nil {
			return written, err
		}
		for _, d := range page {
			filter.After = d.Cursor()
			d, err := s.Show(ctx, d.Consumer, d.EventID) // List has left out the payload
			deleted := errors.Is(err, ErrNotFound)
			stateChanged := err == nil && !slices.Contains(selectedStates(filter.State), d.State)
			if deleted || stateChanged {
				continue
			}
			if err != nil {
				return written, err
			}
			line, err := d.exported()
			if err == nil {
				err = encoder.Encode(line)
			}
			if err != nil {
				return written, fmt.Errorf("inbox: export: %w", err)
			}
			written++
		}
		if len(page) < filter.Limit {
			return written, nil
		}
	}
}

func (d DeadLetter) exported() (exported, error) {
	headers, err := inbox.EncodeHeaders(d.Headers)
	e := exported{
		Ref: Ref{d.Consumer, d.EventID}, State: d.State, Topic: d.Topic, Partition: d.Partition, Offset: d.Offset, Key: d.Key, Payload: d.Payload,
		Headers: headers, Attempts: d.Attempts, Deaths: d.Deaths, Replays: d.Replays, ErrorClass: d.ErrorClass,
		Fingerprint: d.Fingerprint, FirstError: d.FirstError, LastError: d.LastError, Stack: d.Stack, Owner: d.Owner,
		CreatedAt: d.CreatedAt.UTC(), UpdatedAt: d.UpdatedAt.UTC(),
	}
	if d.RecordTime != nil {
		at := d.RecordTime.UTC()
		e.RecordTime = &at
	}
	return e, err
}
