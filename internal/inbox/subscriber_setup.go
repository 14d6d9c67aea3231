package inbox

import (
	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/consumer/pause"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/transport"
)

// setup is what all parts of one subscription know. It does not change once the subscription runs.
type setup struct {
	store  *Store
	config SubscriberConfig
	logger watermill.LoggerAdapter
	topic  string
	life   lifetime

	// Only Millrace's router provides these three.
	process    *roster.Process        // this process's entry among the consumer's live processes
	permit     *transport.TopicPermit // may let only one of the topic's events run at a time, and only in the process that reads the topic
	transforms bool                   // the topic's subscriber has a user's Unmarshaler
}

// consumerPaused reports whether an operator has paused the consumer, as far as this process knows. It runs no query.
func (s *setup) consumerPaused() bool {
	return pause.Of(s.store.db, s.store.schema).Has(s.config.Consumer)
}
