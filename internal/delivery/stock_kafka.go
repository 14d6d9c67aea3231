package delivery

// This file reads the key, partition, offset and time of a record that Watermill's own ("stock") Kafka subscriber has delivered. Millrace
// needs them to keep the order of a key, and to derive an id for a record without one.
//
// That subscriber stores them in the message's context. Its context keys are the numbers 1 to 4 of an unexported type
// (pkg/kafka/context.go). Importing its getters would build a Kafka client into every program. So this file finds that type by reflection,
// in the first context that has such a key, and makes equal keys from it. A program whose own context type hides those keys must call
// event.ContextWithDelivery.
//
// An adapter package could replace the reflection, but a program that forgot the adapter would lose its derived ids.

import (
	"context"
	"errors"
	"reflect"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/process/guard"
)

const (
	stockKafkaPackage = "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	stockKafkaKeyType = "contextKey"

	// maxContextSteps ends the search in a context that refers to itself.
	maxContextSteps = 10_000
)

// stockKafkaKeys are the subscriber's context keys.
type stockKafkaKeys struct{ partition, offset, timestamp, key any }

// knownKafkaKeys is nil until the process has seen a message of Watermill's Kafka subscriber. It is global because every middleware needs
// the keys, and they share no value that could hold them.
var knownKafkaKeys atomic.Pointer[stockKafkaKeys]

// ForgetKafkaKeys makes the next message of Watermill's Kafka subscriber the first one of the process, for a test.
func ForgetKafkaKeys() { knownKafkaKeys.Store(nil) }

// stockKafkaDelivery returns the record behind a message of Watermill's Kafka subscriber.
func stockKafkaDelivery(ctx context.Context) (event.Delivery, bool) {
	keys := knownKafkaKeys.Load()
	if keys == nil {
		var search keySearch
		keyType := search.in(reflect.ValueOf(ctx))
		if keyType == nil {
			return event.Delivery{}, false
		}
		key := func(n int) any { return reflect.ValueOf(n).Convert(keyType).Interface() }
		keys = &stockKafkaKeys{partition: key(1), offset: key(2), timestamp: key(3), key: key(4)}
		knownKafkaKeys.Store(keys)
	}
	partition, hasPartition := ctx.Value(keys.partition).(int32)
	offset, hasOffset := ctx.Value(keys.offset).(int64)
	if !hasPartition || !hasOffset {
		return event.Delivery{}, false
	}
	timestamp, _ := ctx.Value(keys.timestamp).(time.Time)
	key, _ := ctx.Value(keys.key).([]byte)
	return event.Delivery{
		Topic: message.SubscribeTopicFromCtx(ctx), Partition: partition, Offset: offset, Key: key, Timestamp: timestamp,
	}, true
}

// reportStockKafka logs an error if a message of Watermill's Kafka subscriber has no record that can be read, so the reflection has
// failed. It needs a message, because only the subscriber can make its keys.
func reportStockKafka(ctx context.Context, logger watermill.LoggerAdapter) {
	if _, found := Locate(ctx); !found && message.SubscriberNameFromCtx(ctx) == "kafka.Subscriber" {
		logger.Error(guard.Broken, errors.New("the key, partition and offset of watermill-kafka's records are unknown"), nil)
	}
}

var (
	contextType = reflect.TypeFor[context.Context]()
	// valueContextType is the unexported struct behind context.WithValue. The key that is used to get it does not matter.
	valueContextType = reflect.TypeOf(context.WithValue(context.Background(), keySearch{}, nil)).Elem()
)

// keySearch looks for the subscriber's key type in a context and its parents. It reads only fields that hold contexts and the fields
// of context.WithValue, because other goroutines may be writing the rest.
type keySearch struct{ steps int }

// in returns the subscriber's key type if v or a context inside it has such a key, and otherwise nil.
func (s *keySearch) in(v reflect.Value) (found reflect.Type) {
	s.steps++
	if s.steps > maxContextSteps {
		return nil
	}
	switch v.Kind() {
	case reflect.Interface, reflect.Pointer:
		if v.Type().Implements(contextType) {
			return s.in(v.Elem())
		}
	case reflect.Slice, reflect.Array:
		holdsContexts := v.Type().Elem().Implements(contextType)
		for i := 0; holdsContexts && found == nil && i < v.Len(); i++ {
			found = s.in(v.Index(i))
		}
	case reflect.Struct:
		for i := v.NumField() - 1; found == nil && i >= 0; i-- { // backwards, so that a key comes before the embedded parent
			if v.Type() == valueContextType && isStockKafkaKey(v.Field(i)) {
				return v.Field(i).Elem().Type()
			}
			found = s.in(v.Field(i))
		}
	}
	return found
}

func isStockKafkaKey(field reflect.Value) bool {
	if field.Kind() != reflect.Interface || field.Elem().Kind() != reflect.Int {
		return false
	}
	t := field.Elem().Type()
	return t.Name() == stockKafkaKeyType && t.PkgPath() == stockKafkaPackage
}
