package retentionrule

import (
	"errors"

	"github.com/millrace-go/millrace/internal/base/kind"
)

var (
	// ErrDifferent means that the outbox has an archived event with different content, or another event has its position or
	// version.
	ErrDifferent = kind.Conflict.New("another content is there")
	// ErrUnpassed means that a relay has not reached the position of an archived event, and would send it again.
	ErrUnpassed = kind.Conflict.New("a relay has not come that far")
)

// ErrUnlimited means that a topic keeps its records forever and retention.Config.AcceptUnlimitedTopics is not set.
var ErrUnlimited = errors.New("the topic keeps its records for ever")

// ErrNoConsumer means that no such consumer is known.
var ErrNoConsumer = kind.NotFound.New("no such consumer is known")
