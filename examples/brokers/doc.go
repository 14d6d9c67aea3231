// Package brokers runs one order service on NATS JetStream, RabbitMQ, Redis Streams and Kafka.
//
// The packages jetstream, rabbitmq and redis set publishers and subscribers up so that no event is lost. Copy the one that you
// need. Package shop is the service, and cmd has a program for each broker. See docs/guides/other-brokers.md.
package brokers
