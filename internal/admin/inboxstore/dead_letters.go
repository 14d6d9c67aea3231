package inboxstore

// This file lets an operator read the inbox: a page of events (List), one whole event (Show), or all of a selection as a file
// (Export). filter.go has the filter that selects the events.

import (
	"cmp"
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"io"
	"iter"
	"slices"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/inbox"
)

// refColumns turns references into two parallel arrays for a statement, without repeats. It drops names that PostgreSQL cannot
// store, because no row can have them.
func refColumns(list []inbox.Ref) (consumers, eventIDs pq.StringArray) {
	consumers, eventIDs = pq.StringArray{}, pq.StringArray{}
	seen := make(map[inbox.Ref]bool, len(list))
	for _, r := range list {
		if seen[r] || !postgres.IsText(r.Consumer) || !postgres.IsText(r.EventID) {
			continue
		}
		seen[r] = true
		consumers, eventIDs = append(consumers, r.Consumer), append(eventIDs, r.EventID)
	}
	return consumers, eventIDs
}

// NoFingerprint stands for the fingerprint of a dead letter that was stored without one.
const NoFingerprint = "none"

//go:embed sql/list.sql
var listSQL string

// List returns one page of the events that match filter, ordered by UpdatedAt, oldest first.
func (s *Store) List(ctx context.Context, filter admintype.Filter) ([]inbox.DeadLetter, error) {
	if err := complete(&filter); err != nil {
		return nil, failed("list", err)
	}
	query := s.filtered(listSQL, filter.State) // with the filter's conditions written in
	args := append(filterArguments(filter), filter.After.UpdatedAt, filter.After.Consumer, filter.After.EventID, filter.Limit)
	var page []inbox.DeadLetter
	err := postgres.Each(ctx, s.db, query, args, func(scan postgres.Scan) error {
		page = append(page, inbox.DeadLetter{})
		return page[len(page)-1].Scan(scan)
	})
	return page, failed("list", err)
}

// All yields the events of all pages of List, and ends after an error. It ignores filter.Limit.
func (s *Store) All(ctx context.Context, filter admintype.Filter, pageSize int) iter.Seq2[inbox.DeadLetter, error] {
	return func(yield func(inbox.DeadLetter, error) bool) {
		filter.Limit = min(pageSize, admintype.MaxPage)
		for more := true; more; {
			page, err := s.List(ctx, filter)
			if err != nil {
				yield(inbox.DeadLetter{}, err)
				return
			}
			for _, d := range page {
				if !yield(d, nil) {
					return
				}
				filter.After = d.Cursor()
			}
			more = len(page) == filter.Limit
		}
	}
}

// exported is an event as Export writes it.
type exported struct {
	inbox.Ref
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
func (s *Store) Export(ctx context.Context, filter admintype.Filter, w io.Writer) (written int, err error) {
	encoder := json.NewEncoder(w)
	encoder.SetEscapeHTML(false)
	states := selectedStates(cmp.Or(filter.State, inbox.StateDead))
	for d, err := range s.All(ctx, filter, 100) {
		if err == nil {
			d, err = s.Show(ctx, d.Consumer, d.EventID) // List has left out the payload
		}
		deleted := errors.Is(err, inbox.ErrNotFound)
		stateChanged := err == nil && !slices.Contains(states, d.State)
		if deleted || stateChanged {
			continue
		}
		if err == nil {
			err = export(encoder, d)
		}
		if err != nil {
			return written, failed("export", err)
		}
		written++
	}
	return written, nil
}

func export(to *json.Encoder, d inbox.DeadLetter) error {
	headers, err := inbox.EncodeHeaders(d.Headers)
	if err != nil {
		return err
	}
	e := exported{
		Ref: inbox.Ref{d.Consumer, d.EventID}, State: d.State, Topic: d.Topic, Partition: d.Partition, Offset: d.Offset, Key: d.Key, Payload: d.Payload,
		Headers: headers, Attempts: d.Attempts, Deaths: d.Deaths, Replays: d.Replays, ErrorClass: d.ErrorClass,
		Fingerprint: d.Fingerprint, FirstError: d.FirstError, LastError: d.LastError, Stack: d.Stack, Owner: d.Owner,
		CreatedAt: d.CreatedAt.UTC(), UpdatedAt: d.UpdatedAt.UTC(),
	}
	if d.RecordTime != nil {
		e.RecordTime = new(d.RecordTime.UTC())
	}
	return to.Encode(e)
}
