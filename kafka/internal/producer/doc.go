// Package producer sends records to Kafka for kafka.Publisher, whose methods document the guarantees. Unlike the producers of the usual
// libraries, it never lets a record overtake an earlier record that has failed.
//
// A message takes this way:
//   - The Producer marshals it into an item (producer.go).
//   - The destination, which holds the state of one topic, chooses its partition (topic_partitions.go).
//   - The partition's sendQueue takes a chunk of waiting items, and encodes it as one Kafka record batch (send_queue.go).
//   - A brokerSender puts the batches of several partitions into one request to their broker (broker_requests.go).
//
// # When this package can go
//
// You can replace this package by a library's producer if kafka.Publisher then still passes the tests of package kafka. The deciding
// tests are:
//   - TestRefusedMessageLetsNoSuccessorPass: no later record passes a record that is too large for the client.
//   - TestTooLargeForTheTopicIsFoundByHalving: only the oversized record gets the broker's refusal, and the records before it are
//     written.
//   - TestLaneKeepsOrderUnderErrors: the order holds while the broker refuses requests.
//   - TestNothingIsWrittenAfterItsLeaseHasEnded: no retry and no waiting request outlasts the lease of its relay.
//   - TestSilentBrokerIsAnErrorAndNotTheEnd: a send ends after DeliveryTimeout, and later sends work.
//   - TestFrozenFollowerDelaysOnlyItsOwnTopic, with the tag full: a slow topic does not delay the others.
//
// The producers of sarama and franz-go fail the first two, so try those first. Then compare the rate with "millrace bench relay".
package producer
