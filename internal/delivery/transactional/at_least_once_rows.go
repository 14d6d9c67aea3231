package transactional

// A record without an event_id gets a different id in each mode. In at-least-once mode (NoTransaction), its id is derived from its
// offset, because UUIDs may repeat. In transactional mode, its id is the message's UUID.
//
// After a switch between the modes, Kafka delivers some handled records again: even an orderly stop does not commit every offset. Under
// the other id, they would look new. So each mode also looks for the row that the other would have stored, and then uses that row's id.
// This file does that for transactional mode, and atleastonce/row_id.go for at-least-once mode.

import (
	"context"
	"database/sql"
	_ "embed"
	"sync"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/format/header"
)

var (
	//go:embed sql/at_least_once_row.sql
	atLeastOnceRowSQL string
	//go:embed sql/at_least_once_end.sql
	atLeastOnceEndSQL string
)

const (
	// lookupsAtOnce limits a topic's searches for rows from at-least-once mode. With Batch, hundreds of messages arrive together.
	lookupsAtOnce = 4

	// fewDerived limits how many rows with a derived id are read to find a partition's highest offset among them. If the consumer has
	// more, that offset stays unknown, and each record is looked up.
	fewDerived = 1000
)

// atLeastOnceRows finds the rows that at-least-once mode has stored for a consumer's topic. It is safe for concurrent use.
//
// Most records need no search. Whenever the subscriber gets a partition, the first search asks for the highest offset that has such a row.
// No new such row can appear beyond it, because no other process reads the partition meanwhile.
type atLeastOnceRows struct {
	db                      *sql.DB
	schema, consumer, topic string

	asking delivery.Permits // has lookupsAtOnce permits
	ends   sync.Map         // an atLeastOnceEnd for each partition
}

// atLeastOnceEnd is the highest offset of a partition that may have a row with a derived id, or -1 if there is none.
type atLeastOnceEnd struct {
	// assignment is the channel of event.Stopping, which is a new one each time the subscriber gets the partition. The offset is valid
	// only for messages with the same channel.
	assignment <-chan struct{}
	offset     int64
}

// end returns the partition's atLeastOnceEnd, if that was found during this assignment.
func (r *atLeastOnceRows) end(partition int32, assignment <-chan struct{}) (offset int64, known bool) {
	stored, _ := r.ends.Load(partition)
	end, ok := stored.(atLeastOnceEnd)
	return end.offset, ok && end.assignment == assignment
}

// chooseID gives an event_id to a message that has only a UUID: the id of its row from at-least-once mode, or else its UUID.
func (r *atLeastOnceRows) chooseID(msg *message.Message) error {
	id, err := r.find(msg.Context(), msg.Payload)
	switch {
	case err != nil:
		return err
	case id == "":
		delivery.TakeUUID(msg)
	default:
		msg.Metadata = delivery.WithID(msg.Metadata, id)
		header.NoteUUID(msg) // otherwise a user's IDFromUUID would replace the id
	}
	return nil
}

// find returns the id of the row that at-least-once mode has stored for the record, or "".
func (r *atLeastOnceRows) find(ctx context.Context, payload []byte) (id string, err error) {
	record, located := delivery.Locate(ctx)
	assignment := event.Stopping(ctx)
	end, known := r.end(record.Partition, assignment)
	isBeyondEnd := known && record.Offset > end
	if !located || isBeyondEnd {
		return "", nil
	}
	if err := r.asking.Take(ctx); err != nil {
		return "", err
	}
	defer r.asking.Give()
	end, known = r.end(record.Partition, assignment) // another search may have found it meanwhile
	if known && record.Offset > end {
		return "", nil
	}
	ctx, cancel := postgres.Settling(ctx)
	defer cancel()
	record.Topic = r.topic // watermill-kafka's subscriber leaves that to the router
	id = header.DeriveID(record, payload)
	// Without an assignment, nothing would show when an end is outdated, so none is remembered.
	mayRemember := assignment != nil
	var found, hasAny bool
	err = postgres.QueryRow(ctx, r.db, postgres.Statement(atLeastOnceRowSQL, r.schema), r.consumer, id).Scan(&found, &hasAny)
	switch {
	case err != nil:
		return "", failure.Infrastructure("look up a record", err)
	case found:
		return id, nil
	case !hasAny && mayRemember: // the consumer has no row with a derived id at all
		r.ends.Store(record.Partition, atLeastOnceEnd{assignment, -1})
	case !known && mayRemember: // find the end, so that later records need no search
		err = postgres.QueryRow(ctx, r.db, postgres.Statement(atLeastOnceEndSQL, r.schema),
			r.consumer, r.topic, record.Partition, fewDerived).Scan(&end)
		if err != nil {
			return "", failure.Infrastructure("look up the last record with a derived id", err)
		}
		r.ends.Store(record.Partition, atLeastOnceEnd{assignment, end})
	}
	return "", nil
}
