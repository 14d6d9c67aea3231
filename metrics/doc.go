// Package metrics exports the state of relays, the outbox and consumers to Prometheus. Register the collectors in your program:
//
//	registry.MustRegister(
//		metrics.NewRelayCollector(forwarder.Stats), // or pipeline.RelayStats
//		outbox,                                     // metrics.NewOutboxCollector(db, metrics.OutboxConfig{})
//		inbox,                                      // metrics.NewInboxCollector(db, metrics.InboxConfig{})
//		groups,                                     // metrics.NewKafkaCollector(db, metrics.KafkaConfig{Connection: brokers})
//		consumers,                                  // metrics.NewConsumerCollector(), whose methods are hooks of a pipeline
//		subscribers,                                // metrics.NewSubscriberCollector(metrics.SubscriberConfig{}), which consumers are added to
//	)
//
// If PostgreSQL is the broker, use NewCursorCollector instead of NewKafkaCollector. The package example connects collectors to a pipeline.
//
// docs/reference/metrics.md lists the names and labels.
package metrics
