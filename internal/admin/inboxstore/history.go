package inboxstore

// This file answers an operator's question "what has happened to this event?". It collects what the inbox knows under one event_id.
//
// An id that is not valid text cannot be stored, and would make a query fail. So each function here answers such an id as unknown.

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	//go:embed sql/trace_consumers.sql
	traceConsumersSQL string
	//go:embed sql/trace_duplicates.sql
	traceDuplicatesSQL string
	//go:embed sql/trace_replays.sql
	traceReplaysSQL string
	//go:embed sql/trace_audit.sql
	traceAuditSQL string
)

// Trace is the history of one event across all consumers.
type Trace struct {
	Rows       []DeadLetter // the inbox row of each consumer that knows the event, in any state
	Duplicates []SuppressedDelivery
	Replays    []TracedReplay
	Audit      []AuditEntry // operators' actions, in both inbox and outbox
}

// Consumers returns the names of the consumers that have a row for the event, in order.
func (s *Store) Consumers(ctx context.Context, eventID string) ([]string, error) {
	if !postgres.IsText(eventID) {
		return nil, nil
	}
	names, err := postgres.Collect(ctx, s.db, func(name *string) []any { return []any{name} }, s.SQL(traceConsumersSQL), eventID)
	if err != nil {
		return nil, fmt.Errorf("inbox: consumers: %w", err)
	}
	return names, nil
}

// Duplicates returns the latest 1000 suppressed deliveries of an event, oldest first.
func (s *Store) Duplicates(ctx context.Context, eventID string) ([]SuppressedDelivery, error) {
	if !postgres.IsText(eventID) {
		return nil, nil
	}
	list, err := postgres.Collect(ctx, s.db, func(d *SuppressedDelivery) []any {
		return []any{&d.Consumer, &d.Kind, &d.Topic, &d.Partition, &d.Offset, &d.At}
	}, s.SQL(traceDuplicatesSQL), eventID)
	if err != nil {
		return nil, fmt.Errorf("inbox: duplicates: %w", err)
	}
	return list, nil
}

// Trace returns the history of an event, without payloads. For an unknown event it returns an empty Trace and no error.
func (s *Store) Trace(ctx context.Context, eventID string) (t Trace, err error) {
	names, err := s.Consumers(ctx, eventID)
	if err != nil || !postgres.IsText(eventID) {
		return Trace{}, err
	}
	for _, name := range names {
		d, err := s.Show(ctx, name, eventID)
		if errors.Is(err, ErrNotFound) { // retention has just deleted the row
			continue
		}
		if err != nil {
			return Trace{}, err
		}
		d.Payload = nil
		if err := postgres.QueryRow(ctx, s.db, s.SQL(handledBeforeSQL), name, eventID).Scan(&d.HandledBefore); err != nil {
			return Trace{}, fmt.Errorf("inbox: trace: %w", err)
		}
		t.Rows = append(t.Rows, d)
		replays, err := postgres.Collect(ctx, s.db, func(r *TracedReplay) []any {
			r.Event.Ref = Ref{name, eventID}
			return []any{&r.ReplayID, &r.Event.N, &r.Event.Result, &r.Event.Detail, &r.Event.At, &r.BeganAt, &r.By.Actor, &r.By.Reason}
		}, s.SQL(traceReplaysSQL), name, eventID)
		if err != nil {
			return Trace{}, fmt.Errorf("inbox: trace: %w", err)
		}
		t.Replays = append(t.Replays, replays...)
	}
	if t.Duplicates, err = s.Duplicates(ctx, eventID); err != nil {
		return Trace{}, err
	}
	t.Audit, err = postgres.Collect(ctx, s.db, func(a *AuditEntry) []any {
		return []any{&a.At, &a.Actor, &a.Action, &a.Subject, &a.Reason, (*[]byte)(&a.Detail)}
	}, s.SQL(traceAuditSQL), eventID)
	if err != nil {
		return Trace{}, fmt.Errorf("inbox: trace: %w", err)
	}
	return t, nil
}

// TracedReplay is a replay that selected the event.
type TracedReplay struct {
	ReplayID string
	Event    ReplayEvent
	BeganAt  time.Time
	By       By
}

// SuppressedDelivery is a delivery that was acknowledged without being handled, because its event_id was known.
type SuppressedDelivery struct {
	Consumer  string    `json:"consumer"`
	Kind      string    `json:"kind"` // "duplicate", or "mismatch" if the payload differed from the first delivery's
	Topic     string    `json:"topic"`
	Partition *int32    `json:"partition"`
	Offset    *int64    `json:"offset"`
	At        time.Time `json:"at"`
}

// AuditEntry is something an operator did.
type AuditEntry struct {
	At      time.Time
	Actor   string
	Action  string
	Subject string
	Reason  string
	Detail  json.RawMessage
}
