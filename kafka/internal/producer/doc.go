// Package producer sends records to Kafka for kafka.Publisher, whose methods state the promises.
//
// A message becomes an item. The destination of its topic puts it into the send queue of its partition. The queue encodes a chunk of
// items as one record batch under its identity, and a broker sender carries the waiting batches to their broker.
//
// # When this package can go
//
// A library's producer can replace it once kafka.Publisher, built on that, passes the tests of package kafka. These decide:
//   - TestRefusedMessageLetsNoSuccessorPass: no later record passes a record that is too large for the client.
//   - TestTooLargeForTheTopicIsFoundByHalving: only the oversized record gets the broker's refusal, and the records before it are written.
//   - TestLaneKeepsOrderUnderErrors: the order holds while the broker refuses requests.
//   - TestSilentBrokerIsAnErrorAndNotTheEnd: a send ends after DeliveryTimeout, and later sends work.
//   - TestFrozenFollowerDelaysOnlyItsOwnTopic, with the tag full: a slow topic does not delay the others.
//
// The producers of sarama and franz-go fail the first two, so try those first. Then compare the rate with "millrace bench relay".
package producer
