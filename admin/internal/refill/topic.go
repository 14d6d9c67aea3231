package refill

import (
	"cmp"
	"context"
	"crypto/sha256"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/debezium"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/format/outboxrouter"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/transport/ask"
	"github.com/millrace-go/millrace/internal/transport/records"
	"github.com/millrace-go/millrace/kafka"
)

// leap is the distance to the next wanted offset from which a new fetch is cheaper than reading on.
const leap = 2000

// cqrsNameKey is where Watermill's cqrs marshalers put the type of an event.
const cqrsNameKey = "name"

//go:embed sql/skipped_offsets.sql
var skippedOffsetsSQL string

// Row is the inbox row of a skipped or handled event.
type Row struct {
	ID        string
	Partition int32
	Offset    int64

	eventType string // only of a skip
	time      sql.NullTime
	hash      []byte
}

// Records lists the selected rows that name a record, in the order of the records. asOf limits only skips. It is a snapshot of the
// outbox's database, so it does not limit the rows of a peer.
func (i Inbox) Records(ctx context.Context, asOf string) ([]Row, error) {
	if i.period != nil {
		return i.handledRecords(ctx)
	}
	if i.Peer {
		asOf = ""
	}
	return postgres.Collect(ctx, i.DB, func(s *Row) []any { return []any{&s.ID, &s.eventType, &s.Partition, &s.Offset, &s.time, &s.hash} },
		i.query(skippedOffsetsSQL), i.Consumer, i.Topic, i.skippedTypes, asOf)
}

// Topic reads the events of inbox rows from their Kafka records.
type Topic struct {
	Name       string
	Connection kafka.Connection
	Timeout    time.Duration // for which a partition may deliver nothing
	Logger     watermill.LoggerAdapter

	rows map[int32][]Row // by partition
}

// Want chooses the events for Walk from a result of Inbox.Records. Walk would wait in vain for an offset that its partition lacks.
func (t *Topic) Want(rows []Row, wanted func(Row) bool) {
	t.rows = map[int32][]Row{}
	for _, s := range rows {
		if wanted(s) {
			t.rows[s.Partition] = append(t.rows[s.Partition], s)
		}
	}
}

// Wanted returns how many events Want has chosen.
func (t *Topic) Wanted() (events int64) {
	for _, rows := range t.rows {
		events += int64(len(rows))
	}
	return events
}

// Walk gives the events to visit, one fetch at a time. It leaves out an event whose record is gone or aborted, or whose offset has
// another record.
func (t *Topic) Walk(ctx context.Context, visit func([]Event) error) error {
	for _, partition := range slices.Sorted(maps.Keys(t.rows)) {
		if err := t.walk(ctx, partition, visit); err != nil {
			return fmt.Errorf("topic %s, partition %d: %w", t.Name, partition, err)
		}
	}
	return nil
}

func (t *Topic) walk(ctx context.Context, partition int32, visit func([]Event) error) error {
	rows := t.rows[partition]
	client, err := t.Connection.NewClient(t.Logger, records.Committed(kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{t.Name: {partition: kgo.NewOffset().At(rows[0].Offset)}}))...)
	if err != nil {
		return err
	}
	defer client.Close()
	for len(rows) > 0 {
		waiting, cancel := context.WithTimeout(ctx, t.Timeout)
		fetches := client.PollFetches(waiting)
		cancel()
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("offset %d: %w", rows[0].Offset, errors.Join(err, t.openTransaction(ctx, client, partition, rows[0].Offset)))
		}
		var events []Event
		var last int64
		for record := range fetches.RecordsAll() {
			for last = record.Offset; len(rows) > 0 && rows[0].Offset <= last; rows = rows[1:] {
				if e, same := rows[0].in(record); same {
					events = append(events, e)
				}
			}
		}
		if err := visit(events); err != nil {
			return err
		}
		if len(rows) > 0 && rows[0].Offset-last > leap {
			client.SetOffsets(map[string]map[int32]kgo.EpochOffset{t.Name: {partition: {Epoch: -1, Offset: rows[0].Offset}}})
		}
	}
	return nil
}

// openTransaction returns an error if the offset lies behind an open transaction. Only a consumer on another subscriber has a row there.
func (t *Topic) openTransaction(ctx context.Context, client *kgo.Client, partition int32, offset int64) error {
	stable, err := ask.Kafka(client).ListStableOffsets(ctx, t.Name)
	if at, ok := stable.Lookup(t.Name, partition); ok && at.Err == nil && at.Offset <= offset {
		return fmt.Errorf("%s: refill again when it has ended", records.Partition{Topic: t.Name, Number: partition}.OpenTransaction(at.Offset))
	}
	return err
}

// in returns the event in a record, and whether it is that of the row. A recreated topic or a mirror has other records at the same offsets.
func (s Row) in(record *kgo.Record) (e Event, same bool) {
	if record.Offset != s.Offset || record.Attrs.IsControl() {
		return Event{}, false
	}
	msg, d := unmarshal(debezium.Restored(record))
	if outboxrouter.ID(d.Topic, msg.Metadata[outboxrouter.IDHeader]) == s.ID {
		outboxrouter.Describe(msg, d)
	}
	// Without an event_id, the consumer's middleware may have given the event any id. Under NoTransaction, an event whose id was taken
	// has a derived one. In both cases, the record's time stands in for the id.
	id, hash := msg.Metadata[event.IDKey], sha256.Sum256(msg.Payload)
	renamed := id == "" || strings.HasPrefix(s.ID, header.DerivedPrefix)
	if named := id == s.ID || renamed && d.Timestamp.Equal(s.time.Time); !named || !slices.Equal(hash[:], s.hash) {
		return Event{}, false
	}
	msg.Metadata[event.IDKey] = cmp.Or(id, s.ID)
	if msg.UUID != "" && msg.UUID != s.ID { // the inbox gives a message the id of its row otherwise
		msg.Metadata[event.UUIDKey] = msg.UUID
	}
	if msg.Metadata[event.TypeKey] == "" && s.eventType != "" {
		msg.Metadata[event.TypeKey] = s.eventType
	}
	e = Event{ID: s.ID, Type: cmp.Or(msg.Metadata[event.TypeKey], msg.Metadata[cqrsNameKey]), Bytes: len(msg.Payload)}
	e.Record = &inbox.Event{ID: s.ID, Payload: msg.Payload, Headers: msg.Metadata, Delivery: d, HasDelivery: true}
	if d.Key != nil {
		e.Key = new(string(d.Key))
	}
	return e, true
}

// unmarshal reads a record as kafka.Marshaler does, but derives no id.
func unmarshal(record *kgo.Record) (*message.Message, event.Delivery) {
	msg := message.NewMessage("", record.Value)
	for _, h := range record.Headers {
		msg.Metadata[h.Key] = string(h.Value)
	}
	msg.UUID = msg.Metadata[wkafka.UUIDHeaderKey]
	delete(msg.Metadata, wkafka.UUIDHeaderKey)
	header.Unpack(msg)
	if header.HasCopiedUUID(msg.Metadata, msg.UUID) {
		delete(msg.Metadata, event.UUIDKey)
	}
	return msg, event.Delivery{Topic: record.Topic, Partition: record.Partition, Offset: record.Offset, Key: record.Key, Timestamp: record.Timestamp}
}
