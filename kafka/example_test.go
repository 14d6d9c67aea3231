package kafka_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/twmb/franz-go/pkg/sasl/oauth"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/kafka"
)

func Example() {
	connection := kafka.Connection{Brokers: []string{os.Getenv("KAFKA_BROKER")}}
	publisher, err := kafka.NewPublisher(kafka.PublisherConfig{Connection: connection}, nil)
	if err != nil {
		panic(err)
	}
	defer publisher.Close()
	subscriber, err := kafka.NewSubscriber(kafka.SubscriberConfig{Connection: connection, ConsumerGroup: "billing"}, nil)
	if err != nil {
		panic(err)
	}
	defer subscriber.Close()

	if err := subscriber.SubscribeInitialize("example-orders"); err != nil {
		panic(err)
	}
	paid := event.New("order.paid", []byte(`{"total":42}`), event.Aggregate("order", "4711", 3))
	if err := publisher.Publish("example-orders", paid); err != nil {
		panic(err)
	}
	messages, err := subscriber.Subscribe(context.Background(), "example-orders")
	if err != nil {
		panic(err)
	}
	msg := <-messages
	delivery, _ := event.DeliveryFromContext(msg.Context())
	fmt.Println(msg.Metadata[event.TypeKey], string(delivery.Key), string(msg.Payload))
	msg.Ack()
	// Output: order.paid 4711 {"total":42}
}

// An event that cannot be sent blocks the later events of its partition. To continue, send them again with a higher generation.
func ExamplePublisher_Produce() {
	publisher, err := kafka.NewPublisher(kafka.PublisherConfig{
		Connection:             kafka.Connection{Brokers: []string{os.Getenv("KAFKA_BROKER")}},
		MaxMessageBytes:        10_000,
		AllowAutoTopicCreation: true,
	}, nil)
	if err != nil {
		panic(err)
	}
	defer publisher.Close()

	results := make(chan error)
	send := func(generation uint64, messages ...*message.Message) {
		publisher.Produce(context.Background(), "example-produce", generation, messages,
			func(_ int, _ event.Receipt, err error) { results <- err })
		for range messages {
			err := <-results
			fmt.Println(err == nil, errors.Is(err, kafka.ErrTooLarge), errors.Is(err, event.ErrNotAttempted))
		}
	}
	first := event.New("order.paid", []byte("{}"), event.PartitionKey("4711"))
	tooLarge := event.New("order.scanned", make([]byte, 10_000), event.PartitionKey("4711"))
	last := event.New("order.shipped", []byte("{}"), event.PartitionKey("4711"))
	send(1, first, tooLarge, last)
	send(2, last)
	// Output:
	// true false false
	// false true false
	// false false true
	// true false false
}

func ExampleConnection_oauth() {
	currentToken := func(context.Context) (string, error) { return "a token from your identity provider", nil }
	connection := kafka.Connection{
		Brokers:      []string{"kafka.example:9093"},
		TLS:          &tls.Config{},
		SASL:         kafka.SASL{Mechanism: kafka.SASLOAuthBearer},
		ReadPassword: currentToken,
	}
	fmt.Println(connection.Validate())
	// Output: <nil>
}

func ExampleConnection_login() {
	currentToken := func(context.Context) (string, error) { return "a token from your identity provider", nil }
	connection := kafka.Connection{Brokers: []string{"kafka.example:9093"}, TLS: &tls.Config{}}
	connection.Login = oauth.Oauth(func(ctx context.Context) (oauth.Auth, error) {
		token, err := currentToken(ctx)
		return oauth.Auth{Token: token, Extensions: map[string]string{"logicalCluster": "lkc-123"}}, err
	})
	fmt.Println(connection.Validate())
	// Output: <nil>
}
