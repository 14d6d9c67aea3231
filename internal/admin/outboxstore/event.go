package outboxstore

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"fmt"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/stored"
)

var (
	//go:embed sql/operator_place.sql
	operatorPlaceSQL string
	//go:embed sql/operator_audit_of.sql
	operatorAuditOfSQL string
	//go:embed sql/operator_event.sql
	operatorEventSQL string
)

// EventDetail is everything that the outbox knows about one event.
type EventDetail struct {
	admintype.EventDetail

	Shard    int16          `json:"shard"`
	Position int64          `json:"position"`
	Receipt  *StoredReceipt `json:"receipt"` // nil = not sent

	// Ahead and Behind count the parked events of the same key before and after this event. Both are 0 unless Parked.Blocks is true.
	Ahead  int64 `json:"ahead"`
	Behind int64 `json:"behind"`

	Audit []AuditEntry `json:"audit"`
}

// StoredReceipt says where and when an event was sent.
type StoredReceipt struct {
	Topic        string    `json:"topic"`
	Partition    *int32    `json:"partition"` // nil = the publisher did not tell
	Offset       *int64    `json:"offset"`
	Attempts     int       `json:"attempts"`
	ClaimVersion int64     `json:"claim_version"`
	SentAt       time.Time `json:"sent_at"`
}

// AuditEntry records one action of an operator.
type AuditEntry struct {
	At     time.Time       `json:"at"`
	Actor  string          `json:"actor"`
	Action string          `json:"action"`
	Reason string          `json:"reason"`
	Detail json.RawMessage `json:"detail"`
}

// Show returns the details of one event in any state, or ErrNotFound. It reads the payload only if payload is true.
func (r Reader) Show(ctx context.Context, eventID string, payload bool) (EventDetail, error) {
	d, err := r.show(ctx, eventID, payload)
	if err != nil {
		return EventDetail{}, fmt.Errorf("outbox: show: %w", err)
	}
	return d, nil
}

func (r Reader) show(ctx context.Context, eventID string, payload bool) (EventDetail, error) {
	if !postgres.IsText(eventID) {
		return EventDetail{}, outboxdb.ErrNotFound
	}
	ids := []string{eventID}
	// Read the parked row first, so that an event sent between the two reads is shown as sent.
	parked, err := r.Parked(ctx, r.db, ids, admintype.ParkedFilter{Limit: 1})
	if err != nil {
		return EventDetail{}, err
	}
	events, err := r.Events(ctx, r.db, ids, payload)
	if err != nil {
		return EventDetail{}, err
	}
	e, ok := events[eventID]
	if !ok {
		return EventDetail{}, fmt.Errorf("event %s: %w", eventID, outboxdb.ErrNotFound)
	}
	d := e.detail()
	if len(parked) == 1 && d.Receipt == nil {
		d.Parked, d.State = &parked[0], parked[0].State
		if err := r.place(ctx, &d); err != nil {
			return EventDetail{}, err
		}
	}
	d.Audit, err = outboxdb.Rows(ctx, r.db, r.sql(operatorAuditOfSQL), scanAuditEntry, eventID)
	return d, err
}

// place counts the parked events of the same key before and after this event.
func (r Reader) place(ctx context.Context, d *EventDetail) error {
	p := d.Parked
	if !p.Blocks || p.PartitionKey == nil {
		return nil
	}
	row := postgres.QueryRow(ctx, r.db, r.sql(operatorPlaceSQL), p.Shard, p.Topic, *p.PartitionKey, p.Entry)
	return row.Scan(&d.Ahead, &d.Behind)
}

// Event is a row of operator_event.sql.
type Event struct {
	stored.Event
	position  int64
	bytes     *int64
	deliverAt *time.Time
	Receipt   *StoredReceipt
	Live      bool   // a relay owns its shard
	held      string // why its topic is not sent
}

func scanStoredEvent(scan postgres.Scan) (e Event, err error) {
	var (
		metadata, topic   sql.NullString
		sentAt            *time.Time
		receipt           StoredReceipt
		attempts, version sql.NullInt64
	)
	err = scan(&e.EventID, &e.Shard, &e.position, &e.Topic, &e.Kind, &e.AggregateType, &e.AggregateID,
		&e.AggregateVersion, &e.EventType, &e.EventVersion, &e.Tenant, &e.PartitionKey,
		&metadata, &e.bytes, &e.Payload, &e.deliverAt, &e.CreatedAt,
		&sentAt, &topic, &receipt.Partition, &receipt.Offset, &attempts, &version, &e.Live, &e.held)
	e.Event.Metadata = []byte(metadata.String)
	if sentAt != nil {
		receipt.SentAt, receipt.Topic, receipt.Attempts, receipt.ClaimVersion = sentAt.UTC(), cmp.Or(topic.String, e.Topic), int(attempts.Int64), version.Int64
		e.Receipt = &receipt
	}
	return e, err
}

// State returns the state that the event has if it is not parked.
func (e *Event) State() string {
	switch {
	case e.Receipt != nil:
		return "sent"
	case e.Live && e.held == "":
		return "claimed"
	default:
		return "pending"
	}
}

// MetadataWith returns the event's metadata with the override applied.
func (e *Event) MetadataWith(override map[string]*string) (map[string]string, error) {
	if metadata, erased := e.Erased(); erased {
		return metadata, nil
	}
	msg, err := e.Message()
	if err != nil {
		return nil, err
	}
	stored.Apply(msg.Metadata, override)
	return msg.Metadata, nil
}

// Events reads events by event_id.
func (r Reader) Events(ctx context.Context, db postgres.Querier, ids []string, payload bool) (map[string]Event, error) {
	list, err := outboxdb.Rows(ctx, db, r.sql(operatorEventSQL), scanStoredEvent, pq.Array(ids), payload)
	if err != nil {
		return nil, err
	}
	events := make(map[string]Event, len(list))
	for _, e := range list {
		events[e.EventID] = e
	}
	return events, nil
}

// detail converts the row for Show.
func (e *Event) detail() EventDetail {
	metadata, err := e.MetadataWith(nil)
	d := EventDetail{
		EventID: e.EventID, State: e.State(), Topic: e.Topic, Kind: e.Kind, Type: e.EventType, Version: e.EventVersion,
		AggregateType: e.AggregateType, AggregateID: e.AggregateID, AggregateVersion: e.AggregateVersion, Tenant: e.Tenant,
		Metadata: metadata, DeliverAt: inUTC(e.deliverAt), CreatedAt: e.CreatedAt.UTC(), Shard: e.Shard, Position: e.position,
		PayloadBytes: e.bytes, Payload: e.Payload, Receipt: e.Receipt, Held: e.held,
	}
	_, d.Erased = e.Erased()
	if err != nil { // the rest of the event is still worth showing
		d.MetadataError = err.Error()
	}
	if e.PartitionKey.Valid {
		d.PartitionKey = &e.PartitionKey.String
	}
	return d
}

// scanAuditEntry reads a row of operator_audit_of.sql.
func scanAuditEntry(scan postgres.Scan) (a AuditEntry, err error) {
	var detail string
	err = scan(&a.At, &a.Actor, &a.Action, &a.Reason, &detail)
	a.At, a.Detail = a.At.UTC(), json.RawMessage(detail)
	return a, err
}
