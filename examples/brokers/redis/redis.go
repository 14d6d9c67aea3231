// Package redis connects a pipeline to Redis Streams.
//
// Each topic is a stream, and each consumer a group. The publisher is Watermill's. Its subscriber is replaced, because it reads
// ahead and leaves those messages pending at a restart, so later ones overtake them.
//
// Start Redis with appendonly yes, appendfsync always and maxmemory-policy noeviction, or it loses acknowledged events. Nothing
// here shortens a stream: call XTRIM with a MINID that every group has passed.
package redis

import (
	"context"
	"errors"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-redisstream/pkg/redisstream"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/redis/go-redis/v9"

	"github.com/millrace-go/millrace/pipeline"
)

// Connect returns the transport to the Redis at url. The logger is required.
func Connect(url string, logger watermill.LoggerAdapter) (*pipeline.Transport, error) {
	options, err := redis.ParseURL(url)
	if err != nil {
		return nil, errors.New("the address of Redis cannot be parsed: write redis://host:6379") // err would repeat the password
	}
	options.ContextTimeoutEnabled = true // so that Ping ends in time
	client := redis.NewClient(options)   // the publisher closes it, after the subscribers
	publisher, err := redisstream.NewPublisher(redisstream.PublisherConfig{Client: client}, logger)
	if err != nil {
		return nil, errors.Join(err, client.Close())
	}
	return &pipeline.Transport{
		Publisher:  publisher,
		Subscriber: func(consumer string) (message.Subscriber, error) { return newSubscriber(client, consumer, logger), nil },
		Ping:       func(ctx context.Context) error { return client.Ping(ctx).Err() },
	}, nil
}
