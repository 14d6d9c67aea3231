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
	"maps"
	"slices"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/inbox"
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
	Rows       []inbox.DeadLetter // the inbox row of each consumer that knows the event, in any state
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

// Trace returns the history of an event, without payloads. For an unknown event it returns an empty Trace and no error.
func (s *Store) Trace(ctx context.Context, eventID string) (t Trace, err error) {
	names, err := s.Consumers(ctx, eventID)
	if err != nil || !postgres.IsText(eventID) {
		return Trace{}, err
	}
	for _, name := range names {
		d, err := s.Show(ctx, name, eventID)
		if errors.Is(err, inbox.ErrNotFound) { // retention has just deleted the row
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
	}
	if err := CompleteTraces(ctx, s.db, s.Schema(), map[string]*Trace{eventID: &t}, t.Rows, maxTraced); err != nil {
		return Trace{}, fmt.Errorf("inbox: trace: %w", err)
	}
	return t, nil
}

// maxTraced is how many of an event's latest duplicates, and how many of its latest audit entries, Trace reads.
const maxTraced = 1000

// CompleteTraces adds at most limit duplicates and audit entries to the trace of each event, and the replays of the rows. It needs only
// a peer's privileges.
func CompleteTraces(ctx context.Context, db postgres.Querier, schema string, of map[string]*Trace, rows []inbox.DeadLetter, limit int) error {
	var consumers, rowIDs pq.StringArray
	for _, d := range rows {
		consumers, rowIDs = append(consumers, d.Consumer), append(rowIDs, d.EventID)
	}
	err := postgres.Each(ctx, db, postgres.Statement(traceReplaysSQL, schema), []any{consumers, rowIDs}, func(scan postgres.Scan) error {
		var r TracedReplay
		e := &r.Event
		err := scan(&e.EventID, &e.Consumer, &r.ReplayID, &e.Result, &e.Detail, &e.At, &r.BeganAt, &r.By.Actor, &r.By.Reason)
		if err == nil {
			of[e.EventID].Replays = append(of[e.EventID].Replays, r)
		}
		return err
	})
	if err != nil {
		return err
	}
	var id string
	args := []any{pq.StringArray(slices.Collect(maps.Keys(of))), limit}
	err = postgres.Each(ctx, db, postgres.Statement(traceDuplicatesSQL, schema), args, func(scan postgres.Scan) error {
		var d SuppressedDelivery
		err := scan(&id, &d.Consumer, &d.Kind, &d.Topic, &d.Partition, &d.Offset, &d.At)
		if err == nil {
			of[id].Duplicates = append(of[id].Duplicates, d)
		}
		return err
	})
	if err != nil {
		return err
	}
	return postgres.Each(ctx, db, postgres.Statement(traceAuditSQL, schema), args, func(scan postgres.Scan) error {
		var a AuditEntry
		err := scan(&id, &a.At, &a.Actor, &a.Action, &a.Reason, (*[]byte)(&a.Detail))
		if err == nil {
			of[id].Audit = append(of[id].Audit, a)
		}
		return err
	})
}

// TracedReplay is a replay that selected the event.
type TracedReplay struct {
	ReplayID string
	Event    admintype.ReplayEvent
	BeganAt  time.Time
	By       inbox.By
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
	At     time.Time
	Actor  string
	Action string
	Reason string
	Detail json.RawMessage
}
