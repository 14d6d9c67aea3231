package metrics_test

import (
	"database/sql"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"
	_ "github.com/lib/pq" // driver "postgres"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/millrace-go/millrace/metrics"
	"github.com/millrace-go/millrace/pipeline"
)

// Everything there is to see of a pipeline: its relay, its consumers, and what both have in the database. Nothing is asked before
// the first scrape.
func Example() {
	db, _ := sql.Open("postgres", "postgres://localhost/shop")
	defer db.Close()
	consumers := metrics.NewConsumerCollector()
	subscribers, _ := metrics.NewSubscriberCollector(metrics.SubscriberConfig{})

	p, err := pipeline.New(db, pipeline.Config{
		Brokers: []string{"localhost:9092"},

		OnApplied: consumers.Applied, OnDuplicate: consumers.Duplicate, OnMismatched: consumers.Mismatched,
		OnRetried: consumers.Retried, OnDisposed: consumers.Disposed, OnLost: subscribers.Lost,
	}, nil)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer p.Close()
	project := func(*message.Message) error { return nil }
	_ = p.Handle("order-projection", "orders", project)
	_ = p.Handle("order-mails", "orders", project)

	for consumer, stats := range p.ConsumerStats() {
		_ = subscribers.Add(consumer, stats)
	}
	outbox, _ := metrics.NewOutboxCollector(db, metrics.OutboxConfig{})
	inbox, _ := metrics.NewInboxCollector(db, metrics.InboxConfig{})
	registry := prometheus.NewRegistry()
	registry.MustRegister(metrics.NewRelayCollector(p.RelayStats), outbox, inbox, consumers, subscribers)
	fmt.Println(len(p.ConsumerStats()), "consumers and a relay are shown")
	// Output: 2 consumers and a relay are shown
}
