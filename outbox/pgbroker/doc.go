// Package pgbroker makes PostgreSQL the broker of its own outbox, so that a service needs no Kafka.
//
// The relay's [Publisher] appends the ids of sent events to a log. Each consumer's [Subscriber] reads a topic behind one cursor, in
// one process at a time. Events of one key arrive in order, and a transaction that stays open stops nothing.
//
// Most services only set pipeline.Config.Broker. Use this package to put the parts on a router of your own.
package pgbroker
