package delivery

// A router publishes returned messages after its middleware has returned, which is after the commit. And middleware can reach neither the
// handler's publisher nor the router's decorators, which may encrypt. So the user names a publisher, and it runs in the transaction.

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/base/withtx"
	"github.com/millrace-go/millrace/outbox"
)

// ErrReturnRefused is in each error that says that a handler's ReturnThrough is missing or unfit. No event is at fault, so the events wait.
var ErrReturnRefused = errors.New("returned messages are refused")

const returnThroughAdvice = "middleware.ReturnThrough(publisher), with the pipeline's Publisher wrapped in all your decorators"

// errUnnamed begins with the remedy, because tables cut long errors.
var errUnnamed = fmt.Errorf("add to this handler %s: %w, because they would miss the handler's publisher, the router's decorators "+
	"and earlier middleware, which may encrypt them", returnThroughAdvice, ErrReturnRefused)

// brokerPublishers has Watermill's names for the publishers of brokers. They are refused before they can send. For any other
// publisher, only its first call shows whether it writes in the transaction.
var brokerPublishers = []string{
	"amqp.Publisher", "gochannel.GoChannel", "googlecloud.Publisher", "jetstream.Publisher", "kafka.Publisher", "nats.Publisher",
	"pgbroker.Publisher", "redisstream.Publisher", "sns.Publisher", "sql.Publisher", "sqs.Publisher",
}

// namedFor is the context's key for the publisher of a ReturnThrough in front of the transaction. It has the name of the router's handler,
// because that handler can pass its context on to another one, for example through a GoChannel.
type namedFor string

// ReturnThrough is middleware.ReturnThrough. If a message passes several, the innermost counts.
func ReturnThrough(publisher message.Publisher) message.HandlerMiddleware {
	return func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			ctx := msg.Context()
			name := message.HandlerNameFromCtx(ctx)
			if scope := txcontext.ScopeOf(ctx); scope != nil && scope.Rows != nil && message.HandlerNameFromCtx(scope) == name {
				scope.Handler.ReturnThrough = publisher // inside the transaction, a new context would not reach returnedMessages
			} else {
				msg.SetContext(context.WithValue(ctx, namedFor(name), publisher))
			}
			return h(msg)
		}
	}
}

// namedPublisher returns a publisher that passes returned messages to that of ReturnThrough, or nil if the handler has none. ctx is the
// context of the handler's transaction.
func namedPublisher(ctx context.Context) message.Publisher {
	named := txcontext.ScopeOf(ctx).Handler.ReturnThrough
	if named == nil {
		named, _ = ctx.Value(namedFor(message.HandlerNameFromCtx(ctx))).(message.Publisher)
	}
	if named == nil {
		return nil
	}
	return outbox.WithEventIDs(inTransaction{named}) // each message keeps its UUID, as on Watermill
}

// transactional refuses a publisher that does not write in the transaction of the messages' context.
type inTransaction struct{ message.Publisher }

func (t inTransaction) Publish(topic string, messages ...*message.Message) error {
	name := nameOf(t.Publisher)
	if slices.Contains(brokerPublishers, name) {
		return fmt.Errorf("%w, because %s would send them to a broker before the commit: use %s; "+
			"if this is your own decorator, give it a method String with another name", ErrReturnRefused, name, returnThroughAdvice)
	}
	joined, err := withtx.PublishAndReport(t.Publisher, txcontext.From(messages[0].Context()), topic, messages)
	switch {
	case errors.Is(err, withtx.ErrDropped): // that error is permanent, and would make a dead letter of each event
		return fmt.Errorf("%w, because a decorator in ReturnThrough has dropped their context: let it call CopyWithContext instead of Copy", ErrReturnRefused)
	case err == nil && !joined:
		return fmt.Errorf("%w, because %s has written none of them in the handler's transaction, and may have sent them to a broker: use %s; "+
			"to drop messages, do not return them", ErrReturnRefused, name, returnThroughAdvice)
	}
	return err
}
