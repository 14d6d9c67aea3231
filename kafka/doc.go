// Package kafka sends Watermill messages to Kafka and receives them from it, in order for each key.
//
// A service on a pipeline needs only [Connection], for TLS or a login. Without a pipeline, it needs [NewPublisher] and
// [NewSubscriber].
//
//	connection := kafka.Connection{Brokers: []string{"localhost:9092"}}
//	publisher, err := kafka.NewPublisher(kafka.PublisherConfig{Connection: connection}, logger)
//	err = publisher.Publish("orders", event.New("order.paid", payload))
//
//	subscriber, err := kafka.NewSubscriber(kafka.SubscriberConfig{Connection: connection, ConsumerGroup: "billing"}, logger)
//	messages, err := subscriber.Subscribe(ctx, "orders")
//	for msg := range messages {
//		msg.Ack()
//	}
//
// A [Publisher] waits for every in-sync replica. It never lets a record overtake a refused record: see [Publisher.Produce].
//
// A [Subscriber] delivers different keys of a partition at the same time. It never commits past an unhandled record.
//
// franz-go talks to the brokers. watermill-kafka's Marshaler and Unmarshaler define the record format.
package kafka
