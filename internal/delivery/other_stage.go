package delivery

// The row of a record without an event_id has a derived id in the first stage, where UUIDs may repeat, and the UUID in the second. Even an
// orderly stop leaves handled records behind the committed offset. So each stage also looks for the other's row, and then takes its id.

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"sync"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/header"
)

var (
	//go:embed sql/first_stage_row.sql
	firstStageRowSQL string
	//go:embed sql/first_stage_end.sql
	firstStageEndSQL string
)

const (
	// lookupsAtOnce limits a topic's searches for rows of the first stage. With Batch, hundreds of messages arrive together.
	lookupsAtOnce = 4

	// fewDerived is how many rows with a derived id are read to find a partition's last one. With more, each record is looked up.
	fewDerived = 1000
)

// useSecondStageRow makes the UUID the id of the event's row, if that row is this record's. It asks once for each delivery.
func (t *NoTransaction) useSecondStageRow(d *Delivery) error {
	ctx, cancel := postgres.Settling(d.ctx)
	defer cancel()
	record := d.event.Delivery
	var same, sameRecord, erased bool
	err := postgres.QueryRow(ctx, t.config.Effect.DB, t.statement(rowOfIDSQL), d.event.Consumer, d.rowUUID,
		record.Topic, d.noTx.memo.key.payload[:], record.Partition, record.Offset).Scan(&same, &sameRecord, &erased, new(bool))
	if err != nil && !errors.Is(err, sql.ErrNoRows) && !postgres.Unencodable(err) {
		return failure.Infrastructure("look up an event's UUID", err)
	}
	if sameRecord && (same || erased) {
		d.useRowID(d.rowUUID)
	}
	d.rowUUID = ""
	return nil
}

// firstStageRows is a Subscription's search for rows of the first stage. Whenever it gets a partition, it asks where those rows end.
// Later records need no search, because no other process reads the partition.
type firstStageRows struct {
	asking Permits
	ends   sync.Map // partition → firstStageEnd
}

// firstStageEnd is the highest offset of a partition that may have a row with a derived id, or -1.
type firstStageEnd struct {
	assignment <-chan struct{} // the event.Stopping during which that holds
	offset     int64
}

func (r *firstStageRows) end(partition int32, assignment <-chan struct{}) (offset int64, known bool) {
	stored, _ := r.ends.Load(partition)
	end, ok := stored.(firstStageEnd)
	return end.offset, ok && end.assignment == assignment
}

// chooseID gives an event_id to a message that is KnownByUUID.
func (s *Subscription) chooseID(msg *message.Message) error {
	switch id, err := s.findFirstStageRow(msg.Context(), msg.Payload); {
	case err != nil:
		return err
	case id == "":
		TakeUUID(msg)
	default:
		msg.Metadata = withID(msg.Metadata, id)
		header.NoteUUID(msg) // otherwise a user's IDFromUUID would replace the id
	}
	return nil
}

// findFirstStageRow returns the id of the record's row, or "".
func (s *Subscription) findFirstStageRow(ctx context.Context, payload []byte) (id string, err error) {
	record, located := Locate(ctx)
	search, assignment := &s.firstStage, event.Stopping(ctx)
	if end, known := search.end(record.Partition, assignment); !located || known && record.Offset > end {
		return "", nil
	}
	if err := search.asking.take(ctx); err != nil {
		return "", err
	}
	defer search.asking.give()
	end, known := search.end(record.Partition, assignment) // another search may have found it meanwhile
	if known && record.Offset > end {
		return "", nil
	}
	ctx, cancel := postgres.Settling(ctx)
	defer cancel()
	record.Topic = s.topic // watermill-kafka's subscriber leaves that to the router
	id = event.DeriveID(record, payload)
	var found, hasAny bool
	err = postgres.QueryRow(ctx, s.settler.DB, postgres.Statement(firstStageRowSQL, s.settler.Schema), s.config.Name, id).Scan(&found, &hasAny)
	switch {
	case err != nil:
		return "", failure.Infrastructure("look up a record", err)
	case found:
		return id, nil
	case !hasAny && assignment != nil:
		search.ends.Store(record.Partition, firstStageEnd{assignment, -1})
	case !known && assignment != nil:
		err = postgres.QueryRow(ctx, s.settler.DB, postgres.Statement(firstStageEndSQL, s.settler.Schema),
			s.config.Name, s.topic, record.Partition, fewDerived).Scan(&end)
		if err != nil {
			return "", failure.Infrastructure("look up the last record with a derived id", err)
		}
		search.ends.Store(record.Partition, firstStageEnd{assignment, end})
	}
	return "", nil
}
