// Package transport has what Millrace's publishers and subscribers exchange with their callers beyond Watermill's interfaces:
//
//   - a [Batch] of events, from the relay through Watermill's forwarder to the publisher,
//   - the confirmed partitions of a topic, from the relay to the Kafka publisher,
//   - the [LeaseSignal] that says how long messages may be sent, from the relay or a repair to the Kafka publisher,
//   - errors that blame neither the event nor the broker, from any publisher to the relay,
//   - the wait for a consumer group, from the Kafka subscriber to metrics and health checks,
//   - a [Consumer], from Millrace's router to Millrace's subscribers, and slices in the other direction.
//
// The released interfaces cannot gain a method or a parameter, and users may wrap them. So these values travel in contexts and errors.
package transport
