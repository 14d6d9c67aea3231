package bench

import (
	"context"
	"crypto/sha256"
	"database/sql"
	_ "embed"
	"encoding/json"
	"errors"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/lib/pq"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/cmd/app/internal/broker"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/pipeline"
)

//go:embed sql/mark_slice.sql
var markSliceSQL string

// change is the part of a payload that slices use.
type change struct {
	Event int64 `json:"event"`
}

// runSlices runs a pipeline whose handler takes slices, until all events are handled.
func (c *consumer) runSlices(ctx context.Context) error {
	began := make([]time.Time, c.events)
	p, err := pipeline.New(c.db, pipeline.Config{
		Connection: c.stage.Brokers, ConsumeOnly: true,
		OnApplied: func(_ string, msg *message.Message) {
			if n, err := quickNumber(msg.Metadata[event.IDKey]); err == nil {
				c.took(began[n], time.Now())
			}
		},
	}, nil)
	if err != nil {
		return err
	}
	changed := handlers.Event[change]{Topic: c.stage.topic(consumeTopic), Type: "order.changed"}
	err = p.Consume(c.group(), handlers.ConsumerConfig{}, changed.OnSlice(func(ctx context.Context, tx *sql.Tx, items []handlers.Item[change]) error {
		now, events := time.Now(), make([]int64, len(items))
		for i, item := range items {
			events[i], began[item.Value.Event] = item.Value.Event, now
		}
		return c.enterAll(ctx, tx, events)
	}))
	if err != nil {
		return errors.Join(err, p.Close())
	}
	return c.until(ctx, p.Run, p.Close)
}

// enterAll is enter in one statement.
func (c *consumer) enterAll(ctx context.Context, tx *sql.Tx, events []int64) error {
	_, err := tx.ExecContext(ctx, "insert into entry_"+c.name+" (account, event) select n % $1::int, n from unnest($2::bigint[]) n", //nolint:gosec // the name is ours
		c.stage.load.aggregates, c.array(events))
	return err
}

// array returns the fastest form of an array for the driver.
func (c *consumer) array(values any) any {
	if c.stage.Driver == DriverPGX {
		return values
	}
	return pq.Array(values)
}

// runBareSlices does the work of slices without router and without order: it reads and decodes the records, and sends one statement
// for their inbox rows and one for their effect. A single key gets one worker.
func (c *consumer) runBareSlices(ctx context.Context) error {
	client, err := broker.NewClient(c.stage.Brokers, kgo.ConsumeTopics(c.stage.topic(consumeTopic)))
	if err != nil {
		return err
	}
	defer client.Close()
	all, ctx := errgroup.WithContext(ctx)
	all.SetLimit(min(transport.SlicesAtOnce, c.stage.load.aggregates))
	for read := 0; read < c.events; {
		polling, cancel := context.WithTimeout(ctx, patience)
		fetches := client.PollRecords(polling, transport.MaxSliceEvents)
		cancel()
		if err := fetches.Err(); err != nil {
			return errors.Join(all.Wait(), err)
		}
		records := fetches.Records()
		read += len(records)
		all.Go(func() error { return c.bareSlice(ctx, records) })
	}
	return all.Wait()
}

func (c *consumer) bareSlice(ctx context.Context, records []*kgo.Record) error {
	began, n := time.Now(), len(records)
	ids, hashes := make([]string, n), make([][]byte, n)
	offsets, times, events := make([]int64, n), make([]int64, n), make([]int64, n)
	for i, record := range records {
		var e change
		if err := json.Unmarshal(record.Value, &e); err != nil {
			return err
		}
		for _, header := range record.Headers {
			if header.Key == event.IDKey {
				ids[i] = string(header.Value)
			}
		}
		hash := sha256.Sum256(record.Value)
		hashes[i], offsets[i], times[i], events[i] = hash[:], record.Offset, record.Timestamp.UnixMilli(), e.Event
	}
	err := readCommitted.IndependentTx(ctx, c.db, func(ctx context.Context, tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, markSliceSQL, c.group(), c.stage.topic(consumeTopic), c.array(ids), c.array(offsets), c.array(times), c.array(hashes))
		if err != nil {
			return err
		}
		return c.enterAll(ctx, tx, events)
	})
	if err != nil {
		return err
	}
	for range records {
		c.took(began, time.Now())
	}
	return nil
}
