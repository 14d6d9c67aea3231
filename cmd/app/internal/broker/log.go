package broker

import (
	"context"
	"database/sql"
	_ "embed"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/outbox"
)

const logEndSQL = `select {{schema}}.log_end($1::text)`

//go:embed sql/log_page.sql
var logPageSQL string

// Log reads the topics of PostgreSQL's log without a cursor. It returns Kafka's records, so that a command needs one format. Their
// offset is the event's number.
type Log struct {
	DB     *sql.DB
	Schema string
}

// End returns the number of a topic's next event.
func (l Log) End(ctx context.Context, topic string) (end int64, err error) {
	err = postgres.QueryRow(ctx, l.DB, postgres.Statement(logEndSQL, l.Schema), topic).Scan(&end)
	return end, err
}

// Read returns some records from a number on, and the number at which to continue. It leaves out deleted and erased events, and
// returns no record only at the topic's end.
func (l Log) Read(ctx context.Context, topic string, from int64) (records []*kgo.Record, next int64, err error) {
	for next = from; len(records) == 0; {
		page, err := postgres.Collect(ctx, l.DB, func(e *logged) []any { return []any{&e.number, &e.at, &e.shard, &e.position} },
			postgres.Statement(logPageSQL, l.Schema), topic, next)
		if err != nil || len(page) == 0 {
			return nil, next, err
		}
		if records, err = l.records(ctx, topic, page); err != nil {
			return nil, next, err
		}
		next = page[len(page)-1].number + 1
	}
	return records, next, nil
}

// logged is a row of log_page.sql.
type logged struct {
	number, position int64
	shard            int16
	at               time.Time
}

func (l Log) records(ctx context.Context, topic string, page []logged) (records []*kgo.Record, err error) {
	positions := map[int16][]int64{}
	for _, e := range page {
		positions[e.shard] = append(positions[e.shard], e.position)
	}
	byPosition := map[int64]outbox.Record{}
	for shard, some := range positions {
		found, err := outbox.Tables{Schema: l.Schema}.Records(ctx, l.DB, shard, some)
		if err != nil {
			return nil, err
		}
		for _, stored := range found {
			byPosition[stored.Position] = stored
		}
	}
	for _, e := range page {
		stored, ok := byPosition[e.position]
		if !ok {
			continue
		}
		r := &kgo.Record{Topic: topic, Offset: e.number, Timestamp: e.at, Value: stored.Message.Payload}
		if key, ok := event.Key(stored.Message); ok {
			r.Key = []byte(key)
		}
		for name, value := range stored.Message.Metadata {
			r.Headers = append(r.Headers, kgo.RecordHeader{Key: name, Value: []byte(value)})
		}
		records = append(records, r)
	}
	return records, nil
}
