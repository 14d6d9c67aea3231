package main

import (
	"context"
	"database/sql"
	"errors"
	"os/exec"

	"github.com/ThreeDotsLabs/watermill"
	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/internal/tools/measure"
	"github.com/millrace-go/millrace/outbox"
)

const (
	nameStock      = "watermill-forwarder"
	nameStockTuned = "watermill-forwarder-tuned"

	// stockMarker is the environment variable that makes this executable run a relay. It holds the stockSettings.
	stockMarker = "MILLRACE_BENCH_STOCK"

	tunedPublisher = "watermill-kafka v3 with acks=all, idempotent"
)

// stock is Watermill's forwarder.
type stock struct{ measure.Forwarder }

func (s stock) name() string {
	if s.Tuned {
		return nameStockTuned
	}
	return nameStock
}

func (s stock) settings() string {
	if s.Tuned {
		return "watermill-sql v4 on a queue table, in batches of 1,000, polling every 10 ms; " + tunedPublisher
	}
	return "watermill-sql v4 and watermill-kafka v3 (acks=1), default settings"
}

func (s stock) events(o options) int { return min(o.events, o.stockEvents) }

func (s stock) fill(ctx context.Context, t *turn) error {
	if err := s.CreateTables(t.db); err != nil {
		return err
	}
	return batches(t.events, func(numbers []int) error {
		var messages []*message.Message
		for _, n := range numbers {
			msg := message.NewMessage(eventID(n), payload(n, t.keys))
			msg.Metadata.Set(event.TypeKey, eventType)
			msg.Metadata.Set(event.AggregateIDKey, aggregate(n, t.keys))
			messages = append(messages, msg)
		}
		return outbox.IndependentTx(ctx, t.db, func(_ context.Context, tx *sql.Tx) error { return s.Write(tx, t.topic, messages) })
	})
}

func (s stock) command(t *turn) (*exec.Cmd, error) { return stockSettings{Tuned: s.Tuned}.command(t) }

func (stock) clean(context.Context, *turn) error { return nil }

// stockSettings describes a process that relays through watermill-kafka's publisher.
type stockSettings struct {
	Database    string   `json:"database"`
	Brokers     []string `json:"brokers"`
	Tuned       bool     `json:"tuned"`
	Parallelism int      `json:"parallelism"` // of Millrace's relay; 0 = Watermill's forwarder
}

func (s stockSettings) command(t *turn) (*exec.Cmd, error) {
	s.Database, s.Brokers = t.database.String(), t.brokers
	return childCommand(stockMarker, s)
}

func forward(ctx context.Context, s stockSettings) (err error) {
	logger := watermill.NewStdLogger(false, false)
	db, err := sql.Open("postgres", s.Database)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	peer := measure.Forwarder{Tuned: s.Tuned}
	publisher, err := wkafka.NewPublisher(peer.PublisherConfig(s.Brokers), logger)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, publisher.Close()) }()
	router, err := message.NewRouter(message.RouterConfig{}, logger)
	if err != nil {
		return err
	}
	if s.Parallelism > 0 {
		_, err = forwarder.NewForwarder(db, publisher, forwarder.Config{Router: router, Parallelism: s.Parallelism}, logger)
	} else {
		err = peer.Add(router, db, publisher, logger)
	}
	if err != nil {
		return err
	}
	return router.Run(ctx)
}
