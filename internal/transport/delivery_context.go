package transport

import (
	"context"

	"github.com/millrace-go/millrace/event"
)

// StockKeys has the context keys that watermill-kafka's MessageKeyFromCtx and its siblings ask for. Package kafka sets them when it is
// initialised, because the other subscribers must not import a Kafka client.
var StockKeys struct{ Partition, Offset, Timestamp, Key any }

// WithDelivery is event.ContextWithDelivery for Millrace's subscribers. Its result also answers watermill-kafka's functions.
func WithDelivery(ctx context.Context, d event.Delivery) context.Context {
	return stockContext{event.ContextWithDelivery(ctx, d)}
}

type stockContext struct {
	context.Context //nolint:containedctx // it is a context
}

func (c stockContext) Value(key any) any {
	if k := &StockKeys; key != k.Partition && key != k.Offset && key != k.Timestamp && key != k.Key {
		return c.Context.Value(key)
	}
	switch d, _ := event.DeliveryFromContext(c.Context); {
	case key == StockKeys.Key:
		return d.Key
	case key == StockKeys.Timestamp:
		return d.Timestamp
	case d.Offset == Nowhere:
		return nil
	case key == StockKeys.Partition:
		return d.Partition
	default:
		return d.Offset
	}
}
