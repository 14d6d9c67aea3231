package recording

import (
	"context"
	"crypto/sha256"
	"database/sql"
	_ "embed"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/lab"
)

var (
	//go:embed sql/log_cursors.sql
	logCursorsSQL string
	//go:embed sql/log_records.sql
	logRecordsSQL string
)

// readOffsets asks the broker. On PostgreSQL, a cursor is the offset of partition 0.
func (c GatherConfig) readOffsets(ctx context.Context, db *sql.DB) (all []lab.GroupOffset, err error) {
	if !c.OnPostgres {
		return ReadOffsets(ctx, c.Kafka, c.Consumers)
	}
	for _, consumer := range c.Consumers {
		err := read(ctx, db, &all, c.load(logCursorsSQL), func(rows *sql.Rows, o *lab.GroupOffset) error {
			o.Consumer = consumer.Name
			return rows.Scan(&o.Topic, &o.Committed, &o.End)
		}, consumer.Name, pq.Array(consumer.Topics))
		if err != nil {
			return nil, wrap("read the cursors of "+consumer.Name, err)
		}
	}
	return all, nil
}

func (c GatherConfig) readRecords(ctx context.Context, db *sql.DB) (all []lab.Record, err error) {
	if !c.OnPostgres {
		return ReadTopics(ctx, c.Kafka, c.Topics...)
	}
	err = read(ctx, db, &all, c.load(logRecordsSQL), func(rows *sql.Rows, r *lab.Record) error {
		var payload []byte
		var kept bool
		err := rows.Scan(&r.Topic, &r.Offset, &r.EventID, &r.Time, &r.Aggregate.Type, &r.Aggregate.ID, &r.Version, &r.EventType, &r.Key, &payload, &r.Scheduled, &kept)
		if kept {
			r.PayloadHash = sha256.Sum256(payload)
		}
		return err
	}, pq.Array(c.Topics))
	return all, wrap("read the log", err)
}
