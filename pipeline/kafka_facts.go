package pipeline

import (
	"context"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/status/topicinfo"
	"github.com/millrace-go/millrace/kafka"
)

// brokerFacts answers the cleaner's questions to Kafka. They are rare, so no client stays open between them.
type brokerFacts struct {
	connection kafka.Connection
	logger     watermill.LoggerAdapter
}

func (b brokerFacts) committed(ctx context.Context, consumer, topic string) (map[int32]int64, error) {
	client, err := b.connection.NewClient(b.logger)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	return topicinfo.NextOffsets(ctx, client, consumer, topic)
}

func (b brokerFacts) unreadSince(ctx context.Context, topic string, committed map[int32]int64) (time.Time, error) {
	client, err := b.connection.NewClient(b.logger)
	if err != nil {
		return time.Time{}, err
	}
	defer client.Close()
	return topicinfo.UnreadSince(ctx, client, topic, committed)
}

func (b brokerFacts) retained(ctx context.Context, topic string) (time.Duration, error) {
	client, err := b.connection.NewClient(b.logger)
	if err != nil {
		return 0, err
	}
	defer client.Close()
	return topicinfo.Retained(ctx, client, topic)
}
