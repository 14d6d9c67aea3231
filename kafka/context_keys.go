package kafka

import (
	"context"

	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"

	"github.com/millrace-go/millrace/internal/transport"
)

func init() { //nolint:gochecknoinits // the inbox and the test kit need the keys, also in a program that makes no Subscriber
	keys := &transport.StockKeys
	keys.Partition, keys.Offset = contextKeyOf(wkafka.MessagePartitionFromCtx), contextKeyOf(wkafka.MessagePartitionOffsetFromCtx)
	keys.Timestamp, keys.Key = contextKeyOf(wkafka.MessageTimestampFromCtx), contextKeyOf(wkafka.MessageKeyFromCtx)
}

// contextKeyOf returns the key that a getter asks its context for. watermill-kafka exports neither its keys nor their setters.
func contextKeyOf[T any](get func(context.Context) (T, bool)) any {
	probe := &keyProbe{Context: context.Background()}
	get(probe)
	return probe.asked
}

type keyProbe struct {
	context.Context //nolint:containedctx // it is a context
	asked           any
}

func (p *keyProbe) Value(key any) any {
	p.asked = key
	return nil
}
