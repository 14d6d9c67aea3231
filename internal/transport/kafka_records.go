package transport

import (
	"fmt"

	"github.com/millrace-go/millrace/event"
)

// DefaultMaxMessageBytes is Kafka's default limit for a record batch, in bytes.
const DefaultMaxMessageBytes = 1_048_588

// ErrKeysMove means that the publisher would put keys on other partitions than the topic's earlier producer did. Later events of
// a key could then be handled before earlier ones.
var ErrKeysMove = event.Classify(fmt.Errorf("keys would move to other partitions: %w", event.ErrTopicUnavailable), "keys_move")
