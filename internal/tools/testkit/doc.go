// Package testkit gives tests real services. Each test process has one PostgreSQL server and one Kafka broker, which
// start on first use and stop with the process. Each test gets its own database, topic or group.
//
//	db := testkit.DB(t)                  // a fresh, empty database
//	topic := testkit.Topic(t, 6)         // a fresh topic
//	records := testkit.ReadTopic(t, topic)
//	pooled := testkit.PgBouncer(t, dsn)  // the same database, through a pooler
//
// A service that can not be started fails the test; nothing is ever skipped. The environment chooses other services:
// MILLRACE_TEST_DATABASE_URL (an existing server), MILLRACE_TEST_POSTGRES_VERSION (a major version),
// MILLRACE_TEST_KAFKA_BROKERS (existing brokers), MILLRACE_TEST_KAFKA=real (Apache Kafka instead of the embedded
// broker) and MILLRACE_TEST_KAFKA_VERSION (its release, such as 3.9.2). No goroutine is left in the test process.
package testkit
