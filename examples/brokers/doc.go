// Package brokers runs one order service on NATS JetStream, RabbitMQ, Redis Streams and Kafka.
//
// Copy jetstream, rabbitmq or redis: each returns a pipeline.Transport. Command shop is the service. See docs/guides/other-brokers.md.
package brokers
