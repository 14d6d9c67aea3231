// Package redis runs a router on Redis Streams.
//
// Each topic is a stream, and each consumer a group. The publisher is Watermill's. Its subscriber is replaced, because it reads
// ahead and leaves those messages pending at a restart, so later ones overtake them.
//
// Start Redis with appendonly yes, appendfsync always and maxmemory-policy noeviction, or it loses acknowledged events. Nothing
// here shortens a stream: call XTRIM with a MINID that every group has passed.
package redis

import (
	"database/sql"
	"errors"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-redisstream/pkg/redisstream"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/redis/go-redis/v9"

	"github.com/millrace-go/millrace/router"
)

// NewRouter returns a router on the Redis at url. It needs no list of topics, because a new group starts at the stream's first
// message. The logger is required.
func NewRouter(db *sql.DB, url string, _ map[string][]string, config router.Config, logger watermill.LoggerAdapter) (*router.Router, error) {
	options, err := redis.ParseURL(url)
	if err != nil {
		return nil, errors.New("the address of Redis cannot be parsed: write redis://host:6379") // err would repeat the password
	}
	client := redis.NewClient(options)
	// The publisher closes the client. The router closes it last, so the subscribers can share the client.
	config.Publisher, err = redisstream.NewPublisher(redisstream.PublisherConfig{Client: client}, logger)
	if err != nil {
		return nil, errors.Join(err, client.Close())
	}
	config.SubscriberConstructor = func(consumer, _ string) (message.Subscriber, error) {
		return newSubscriber(client, consumer, logger), nil
	}
	r, err := router.New(db, config, logger)
	if err != nil {
		return nil, errors.Join(err, client.Close())
	}
	return r, nil
}
