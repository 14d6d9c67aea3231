package pgbroker

import (
	"context"
	"database/sql"
	_ "embed"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/format/stored"
	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/internal/transport/keyqueue"
	"github.com/millrace-go/millrace/outbox/internal/engine"
)

// A read ends after so many events or bytes, which the server holds in memory.
const (
	readEvents  = 2 * rowEvents
	readBytes   = 2 * rowBytes
	readTimeout = 30 * time.Second
)

//go:embed sql/read.sql
var readTemplate string

var readSQL = strings.Replace(readTemplate, "{{event}}", stored.Columns, 1)

// entry is an event of the log, as the relay has sent it.
type entry struct {
	item     engine.Item
	delivery event.Delivery
	first    *message.Message // nil after the first delivery
}

// read returns the events from a number on. The record of a deleted or erased event has no content.
func (s *logSubscription) read(ctx context.Context, anchor string, from int64) (records []keyqueue.Record, err error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	b := s.subscriber.broker
	bytes := min(s.config.MaxInFlightBytes, readBytes)
	if s.subscriber.thriftyReads { // a read comes on top of the supply, so it shrinks with it
		bytes = min(bytes, b.held.Supply()/2)
	}
	args := []any{s.topic, from, min(s.config.MaxInFlight, readEvents), bytes, anchor}
	var row sql.RawBytes
	err = postgres.Each(ctx, b.db, b.statement(readSQL), args, func(scan postgres.Scan) error {
		var r keyqueue.Record
		var edits []byte
		err := scan(&r.Offset, &r.Time, &edits, &row)
		if err == nil && row != nil {
			err = s.fill(&r, row, edits)
		}
		records = append(records, r)
		return err
	})
	return records, err
}

// fill gives a record the event of a row.
func (s *logSubscription) fill(r *keyqueue.Record, row, edits []byte) error {
	wire, err := stored.ReadWire(row)
	if err != nil {
		return err
	}
	e := &entry{}
	wire.Read(&e.item.Event)
	if _, erased := e.item.Erased(); erased || wire.End() != nil {
		return wire.End()
	}
	if edits != nil {
		e.item.Parked = &engine.Parked{Metadata: edits}
	}
	r.Size = int64(len(row))
	s.attach(r, e)
	return nil
}

// attach makes e the content of a record. The key comes from the message, as on every other broker.
func (s *logSubscription) attach(r *keyqueue.Record, e *entry) {
	e.delivery = event.Delivery{Topic: s.topic, Partition: transport.Nowhere, Offset: transport.Nowhere, Timestamp: r.Time}
	e.first = e.message()
	if key, ok := event.Key(e.first); ok {
		e.delivery.Key = []byte(key)
	}
	r.Content, r.Key = e, e.delivery.Key
}

// Peek implements keyqueue.Source.
func (*reader) Peek(content any) transport.Waiting {
	e := content.(*entry)
	return transport.Waiting{ID: e.item.EventID, Key: e.delivery.Key}
}

// message decodes the event. That fails only if somebody has damaged its row since it was sent.
func (e *entry) message() *message.Message {
	msg, err := e.item.Outgoing()
	if err != nil {
		msg, e.delivery.Undecodable = message.NewMessage(e.item.EventID, e.item.Payload), err
	}
	header.DecodeBinary(msg)
	if msg.Metadata[event.IDKey] == "" {
		msg.Metadata[event.IDKey] = e.item.EventID
	}
	return msg
}

// Decode implements keyqueue.Source. Only one worker at a time has an entry.
func (*reader) Decode(ctx context.Context, content any) (*message.Message, event.Delivery) {
	e := content.(*entry)
	msg := e.first
	e.first = nil
	if msg == nil {
		msg = e.message()
	}
	msg.SetContext(transport.WithDelivery(ctx, e.delivery))
	return msg, e.delivery
}
