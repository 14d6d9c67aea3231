package inspection

// This file turns a Kafka record into the events that consumers have made of it. The inbox keeps neither the payload nor the UUID of a
// handled event, so only its record leads from those to its row.

import (
	"cmp"
	"context"
	"crypto/sha256"
	_ "embed"
	"slices"
	"strconv"
	"strings"

	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/lib/pq"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/format/outboxrouter"
)

//go:embed sql/record_rows.sql
var recordRowsSQL string

const erasedSQL = `select id from {{schema}}.erased($1::text[]) e(id)`

// InTopic is the State of an event whose record Kafka has, and for which no consumer has an inbox row.
const InTopic = "in_topic"

// cqrsNameKey is where Watermill's CQRS keeps an event's type.
const cqrsNameKey = "name"

// Record says where Kafka has an event.
type Record struct {
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
	UUID      string `json:"message_uuid,omitempty"`
}

// match is a record that a search wants, without its payload.
type match struct {
	Event

	eventID string   // from its producer, or ""
	ids     []string // that a consumer can give it
	hash    [sha256.Size]byte
}

// messageOf reads a record as kafka.Marshaler does, but derives no id.
func messageOf(r *kgo.Record) (*message.Message, event.Delivery) {
	msg := &message.Message{Payload: r.Value, Metadata: make(message.Metadata, len(r.Headers))}
	for _, h := range r.Headers {
		msg.Metadata[h.Key] = string(h.Value)
	}
	msg.UUID = msg.Metadata[wkafka.UUIDHeaderKey]
	header.Unpack(msg)
	return msg, event.Delivery{Topic: r.Topic, Partition: r.Partition, Offset: r.Offset, Key: r.Key, Timestamp: r.Timestamp}
}

func typeOf(msg *message.Message) string {
	return cmp.Or(msg.Metadata[event.TypeKey], msg.Metadata[cqrsNameKey])
}

// selects applies the filter to a record, as filter_inbox.sql does to a row.
func (f Filter) selects(msg *message.Message, d event.Delivery) bool {
	for name, want := range f.Metadata {
		value, ok := msg.Metadata[name]
		if isKey := name == event.PartitionKeyKey && string(d.Key) == want; !isKey && (!ok || value != want) {
			return false
		}
	}
	return (f.Type == "" || typeOf(msg) == f.Type) && !d.Timestamp.Before(f.Since) && (f.Until.IsZero() || d.Timestamp.Before(f.Until))
}

// newMatch tries the ids that the doc comment of package delivery lists.
func newMatch(msg *message.Message, d event.Delivery) match {
	id, derived := msg.Metadata[event.IDKey], header.DeriveID(d, msg.Payload)
	if naming.ValidateID(id) != nil {
		id = ""
	}
	named := cmp.Or(id, msg.UUID)
	ids := []string{
		derived, named, outboxrouter.ID(d.Topic, msg.Metadata[outboxrouter.IDHeader]),
		header.SpareID(named, d.Topic, msg.Payload), header.MismatchID(named, msg.Payload), header.PassedOnID(named, d.Topic),
	}
	ids = slices.DeleteFunc(ids, func(id string) bool { return naming.ValidateID(id) != nil })
	e := Event{
		ID: derived, Topic: d.Topic, Type: typeOf(msg), Tenant: msg.Metadata[event.TenantKey], At: d.Timestamp, RecordKey: slices.Clone(d.Key),
		Aggregate: strings.Trim(msg.Metadata[event.AggregateTypeKey]+"/"+msg.Metadata[event.AggregateIDKey], "/"),
		State:     InTopic, Record: &Record{d.Partition, d.Offset, msg.UUID},
	}
	if naming.ValidateID(named) == nil {
		e.ID = named
	}
	if version, err := strconv.ParseInt(msg.Metadata[event.AggregateVersionKey], 10, 64); err == nil {
		e.Version = version
	}
	return match{Event: e, eventID: id, ids: ids, hash: sha256.Sum256(msg.Payload)}
}

// recordRow is a row of record_rows.sql.
type recordRow struct {
	number      int
	id          string
	own, failed bool
}

// eventsOf returns the events of each record. A record has several if its consumers have given it different ids. It has none if the
// outbox has its event, if that had failed at failedAt (in microseconds), or with hideErased if it is erased.
func (s Search) eventsOf(ctx context.Context, matches []match, failedAt int64, hideErased bool) ([][]Event, error) {
	rows, err := s.recordRows(ctx, matches, failedAt)
	if err != nil {
		return nil, err
	}
	var ids, erased []string
	for _, row := range rows {
		ids = append(ids, row.id)
	}
	if hideErased {
		asked := slices.Clone(ids)
		for _, m := range matches { // the mark of an erasure outlives the row
			asked = append(asked, m.ids...)
		}
		if erased, err = collect[string](ctx, s, erasedSQL, pq.Array(asked)); err != nil {
			return nil, err
		}
	}
	isErased := func(id string) bool { return slices.Contains(erased, id) }
	type name struct {
		number int
		id     string
	}
	skipped := map[name]bool{}
	for _, row := range rows {
		if row.own || row.failed || isErased(row.id) || row.id == "" && slices.ContainsFunc(matches[row.number-1].ids, isErased) {
			skipped[name{row.number, row.id}] = true
		}
	}
	described, err := s.Describe(ctx, ids, Filter{}, len(ids))
	if err != nil {
		return nil, err
	}
	events := make([][]Event, len(matches))
	for _, row := range rows {
		if skipped[name{row.number, row.id}] {
			continue
		}
		e := matches[row.number-1].Event
		if n := slices.IndexFunc(described, func(d Event) bool { return d.ID == row.id }); n >= 0 {
			e.ID, e.State, e.InboxState, e.Consumers, e.States = row.id, "", described[n].InboxState, described[n].Consumers, described[n].States
			if e.InboxState == "" { // a handler has passed the message on under the same id, so the outbox describes that id
				e.State = described[n].State
			}
		}
		events[row.number-1], skipped[name{row.number, row.id}] = append(events[row.number-1], e), true
	}
	return events, nil
}

func (s Search) recordRows(ctx context.Context, matches []match, failedAt int64) ([]recordRow, error) {
	var (
		topics, eventIDs, ids               pq.StringArray
		partitions, offsets, times, numbers pq.Int64Array
		hashes                              pq.ByteaArray
	)
	for n, m := range matches {
		topics, eventIDs, hashes = append(topics, m.Topic), append(eventIDs, m.eventID), append(hashes, m.hash[:])
		partitions, offsets = append(partitions, int64(m.Record.Partition)), append(offsets, m.Record.Offset)
		times = append(times, min(max(m.At.UnixMilli(), 0), lastDay.UnixMilli()))
		for _, id := range m.ids {
			ids, numbers = append(ids, id), append(numbers, int64(n+1))
		}
	}
	return postgres.CollectPlanned(ctx, s.DB, postgres.IndexScans, func(r *recordRow) []any {
		return []any{&r.number, &r.id, &r.own, &r.failed}
	}, s.statement(recordRowsSQL), topics, partitions, offsets, times, hashes, eventIDs, ids, numbers, failedAt)
}
