package demo

import (
	"cmp"
	"context"

	"github.com/lib/pq"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/cmd/app/internal/broker"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/database/eventlog"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/recording"
	"github.com/millrace-go/millrace/kafka"
)

// wire is the demo's own access to the broker, beside the relays and consumers.
type wire interface {
	read(ctx context.Context, topic string) ([]*kgo.Record, error) // in the broker's order
	count(ctx context.Context, topic string) (int64, error)
	repeat(ctx context.Context, topic string, records []*kgo.Record) error
	lag(ctx context.Context) (int64, error) // of the demo's consumers
}

func (d *run) wire() wire {
	if d.config.Alone {
		return logWire{broker.Log{DB: d.db, Schema: d.config.Schema}}
	}
	return kafkaWire{d.config.Brokers, d.config.Consumers.All()}
}

type kafkaWire struct {
	brokers kafka.Connection
	groups  []string
}

func (w kafkaWire) read(ctx context.Context, topic string) ([]*kgo.Record, error) {
	return broker.ReadTopic(ctx, w.brokers, topic)
}

func (w kafkaWire) count(ctx context.Context, topic string) (n int64, err error) {
	client, err := broker.NewClient(w.brokers)
	if err != nil {
		return 0, err
	}
	defer client.Close()
	ends, err := recording.HighWatermarks(ctx, client, topic)
	for _, end := range ends {
		n += end
	}
	return n, err
}

func (w kafkaWire) repeat(ctx context.Context, _ string, records []*kgo.Record) error {
	client, err := broker.NewClient(w.brokers, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		return err
	}
	defer client.Close()
	return client.ProduceSync(ctx, records...).FirstErr()
}

func (w kafkaWire) lag(ctx context.Context) (n int64, err error) {
	client, err := broker.NewClient(w.brokers)
	if err != nil {
		return 0, err
	}
	defer client.Close()
	lags, err := kadm.NewClient(client).Lag(ctx, w.groups...)
	for _, group := range lags {
		n += group.Lag.Total()
	}
	return n, cmp.Or(err, lags.Error())
}

const appendSQL = `select {{schema}}.append_log($1::text, $2::text[], 0, {{schema}}.clock(), false, {{schema}}.anchor())`

type logWire struct{ broker.Log }

func (w logWire) read(ctx context.Context, topic string) (all []*kgo.Record, err error) {
	for next := int64(0); ; {
		var some []*kgo.Record
		if some, next, err = w.Read(ctx, topic, next); len(some) == 0 {
			return all, err
		}
		all = append(all, some...)
	}
}

func (w logWire) count(ctx context.Context, topic string) (int64, error) { return w.End(ctx, topic) }

func (w logWire) repeat(ctx context.Context, topic string, records []*kgo.Record) error {
	if len(records) == 0 {
		return nil
	}
	var ids pq.StringArray
	for _, r := range records {
		ids = append(ids, broker.Header(r, event.IDKey))
	}
	_, err := postgres.Exec(ctx, w.DB, postgres.Statement(appendSQL, w.Schema), topic, ids)
	return err
}

func (w logWire) lag(ctx context.Context) (n int64, err error) {
	lags, err := eventlog.Lags(ctx, w.DB, w.Schema)
	for _, l := range lags {
		n += l.Events
	}
	return n, err
}
