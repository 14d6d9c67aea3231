package inboxstore

// This file lets an operator read the inbox: a page of events (List), one whole event (Show), or all of a selection as a file
// (Export). filter.go has the filter that selects the events.

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/inbox"
)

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

// NoFingerprint stands for the fingerprint of a dead letter that was stored without one.
const NoFingerprint = "none"

var (
	//go:embed sql/list.sql
	listSQL string
)

// List returns one page of the events that match filter, ordered by UpdatedAt, oldest first.
func (s *Store) List(ctx context.Context, filter Filter) ([]DeadLetter, error) {
	setFilterDefaults(&filter)
	if err := filter.Validate(); err != nil {
		return nil, fmt.Errorf("inbox: list: %w", err)
	}
	query := s.filtered(listSQL, filter.State) // with the filter's conditions written in
	args := append(filterArguments(filter), filter.After.UpdatedAt, filter.After.Consumer, filter.After.EventID, filter.Limit)
	var page []DeadLetter
	err := postgres.Each(ctx, s.db, query, args, func(scan postgres.Scan) error {
		page = append(page, DeadLetter{})
		return page[len(page)-1].Scan(scan)
	})
	if err != nil {
		return nil, fmt.Errorf("inbox: list: %w", err)
	}
	return page, nil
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
	setFilterDefaults(&filter)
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
			line, err := exportedOf(d)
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

func exportedOf(d DeadLetter) (exported, error) {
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
