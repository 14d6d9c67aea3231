package columns

import (
	"context"
	"errors"
)

// ErrOtherTopic means that a row of another topic has the id of a PerTopic delivery. The inbox has recorded nothing.
var ErrOtherTopic = errors.New("a message of another topic has the same UUID")

type perTopicKey struct{}

// PerTopic marks the context of a delivery whose id is only a message's UUID. A row of another topic with that id is another event's.
func PerTopic(ctx context.Context, id string) context.Context {
	return context.WithValue(ctx, perTopicKey{}, id)
}

// IsPerTopic reports whether PerTopic has marked ctx for this id. A handler can pass its context to the inbox for another event.
func IsPerTopic(ctx context.Context, id string) bool { return ctx.Value(perTopicKey{}) == id }
