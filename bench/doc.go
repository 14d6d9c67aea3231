// The command bench compares the relay with Watermill's forwarder and Debezium's outbox event router. Both move events
// from a PostgreSQL outbox to Kafka, and both run with default and with tuned settings. The command also measures a plain
// producer on the same broker. It is a separate module, so that users of the library do not get its dependencies.
// The relay runs with its own Kafka publisher, and with that of watermill-kafka.
//
//	go run . --events 200000 --runs 3 --out results.json
//
// It starts a PostgreSQL (wal_level=logical) and an Apache Kafka of its own and stops them. Debezium is fetched through
// Maven once. Every contender runs in its own process and relays the same events from a prefilled outbox. The contenders
// take turns. The figures are counted from the topics.
//
// With the argument "queues", it compares Millrace on PostgreSQL alone with watermill-sql and River, from the writer to the
// handler. That needs Linux. README.md in this folder has the method.
//
//	go run . queues
//	go run . queues --backlog-only --events 3000 --payload-bytes 20000
//
// Further contenders run only if you name them. They compare a router of your own with Consume, and with plain Watermill on Kafka:
//
//	go run . queues --backlog-only --contenders watermill-kafka,own-router-batch,consume-batch
//
// With the argument "ordered", it compares both modes of a consumer with a Watermill service whose handler writes through its own
// pool. The backlog has one key, and the handler acts on every event, or on one in ten.
//
//	go run . ordered --events 300 --rtt 1ms --commit 3ms
//
// "publish" measures the calls of Pipeline.Publisher and of Watermill's publishers. "chain" measures the way through three handlers,
// each of which publishes for the next.
//
//	go run . publish --rtt 1ms --commit 3ms
//	go run . chain --rtt 1ms --commit 3ms
//
// In a chain, "watermill-outbox" publishes through Watermill's forwarder. To run Millrace alone, add --contenders millrace.
//
// "end-to-end" measures the way from a business transaction through the outbox and Kafka to a handler that skips duplicates.
//
//	go run . end-to-end --rtt 1ms --commit 3ms
//
// "faults" lets the same faults meet that service on Millrace and on Watermill, and counts the handler's rows. It exits with 3 if
// Millrace loses, doubles, reorders or gives up an event. A remedy is what an operator does when a service does not recover by itself.
//
//	go run . faults
//	go run . faults --faults kill,outage --contenders millrace
//
// Two of the faults meet a service on PostgreSQL alone, and one on watermill-sql: a kill, and a start behind a backlog. The backlog
// measures the peak of the process's memory, on Linux. These two need no Java.
//
//	go run . faults --faults kill-alone,backlog-alone
package main
