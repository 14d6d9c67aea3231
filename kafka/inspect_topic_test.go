package kafka_test

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"testing"

	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/kafka"
)

func TestInspectTopicFindsPartitionerAndKey(t *testing.T) {
	t.Parallel()
	topic := newTopic(t, shared, 4, nil)
	inspect := func(partitioner kafka.Partitioner, n int) kafka.TopicFormat {
		byOrder := wkafka.NewWithPartitioningMarshaler(func(_ string, msg *message.Message) (string, error) { return msg.Metadata["order"], nil })
		p, err := kafka.NewPublisher(kafka.PublisherConfig{Connection: shared, Partitioner: partitioner, Marshaler: byOrder}, nil)
		closed(t, p, err)
		messages := make([]*message.Message, n)
		for i := range messages {
			messages[i] = message.NewMessage(fmt.Sprint("uuid-", i), fmt.Appendf(nil, `{"amount":1,"id":%d}`, i))
			messages[i].Metadata.Set("order", strconv.Itoa(i))
		}
		require.NoError(t, p.Publish(topic, messages...))
		format, err := kafka.InspectTopic(t.Context(), shared, topic, nil)
		require.NoError(t, err)
		return format
	}
	require.Len(t, inspect("", 0).Partitioners, 3)
	require.Equal(t, []kafka.Partitioner{kafka.PartitionerJava}, inspect(kafka.PartitionerJava, 20).Partitioners)
	require.Empty(t, inspect(kafka.PartitionerSarama, 20).Partitioners)
	require.Equal(t, kafka.TopicFormat{
		Partitions: 4, Records: 1000, Keyed: 1000, WithUUID: 1000, Keys: 1000,
		Partitioners: []kafka.Partitioner{kafka.PartitionerSarama}, KeyHeader: "order", KeyField: "id",
	}, inspect(kafka.PartitionerSarama, 10_000), "only the newest records count")

	_, err := kafka.InspectTopic(t.Context(), shared, topic+"-missing", nil)
	require.ErrorIs(t, err, kafka.ErrUnknownTopic)
	_, err = kafka.InspectTopic(t.Context(), shared, "", nil)
	require.ErrorIs(t, err, event.ErrInvalid)
}

func ExampleInspectTopic() {
	connection := kafka.Connection{Brokers: []string{os.Getenv("KAFKA_BROKER")}}
	subscriber, _ := kafka.NewSubscriber(kafka.SubscriberConfig{Connection: connection}, nil)
	defer subscriber.Close()
	_ = subscriber.SubscribeInitialize("example-inspected")
	publisher, _ := kafka.NewPublisher(kafka.PublisherConfig{Connection: connection}, nil)
	defer publisher.Close()
	_ = publisher.Publish("example-inspected", event.New("order.paid", nil, event.Aggregate("order", "4711", 3)))

	format, err := kafka.InspectTopic(context.Background(), connection, "example-inspected", nil)
	if err != nil {
		panic(err)
	}
	fmt.Println(format.Partitioners[0], format.KeyHeader)
	// Output: java aggregate_id
}
