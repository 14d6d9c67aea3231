// Package lossy finds the settings with which Watermill's publishers and subscribers lose events.
//
// Importing their packages would build every broker's client into every program. So this package reads the settings by reflection,
// and objects only to what it has recognised. The tests in examples/brokers and integration/move notice a change in those libraries or in Go.
package lossy

import (
	"errors"
	"reflect"
	"regexp"
	"runtime"
	"slices"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"
)

// maxWrappers limits the search through decorators, which can refer to each other.
const maxWrappers = 8

// waitForAll is sarama.WaitForAll.
const waitForAll = -1

// library matches the path of a broker's package, in any major version.
var library = regexp.MustCompile(`^github\.com/ThreeDotsLabs/watermill-\w+(?:/v\d+)?/pkg/(\w+)$`)

// CheckPublisher returns an error that names each setting with which the publisher is known to lose events. It looks into decorators.
func CheckPublisher(publisher message.Publisher) error {
	return check(reflect.ValueOf(publisher), reflect.TypeFor[message.Publisher](), maxWrappers)
}

// CheckSubscriber is CheckPublisher for a subscriber.
func CheckSubscriber(subscriber message.Subscriber) error {
	return check(reflect.ValueOf(subscriber), reflect.TypeFor[message.Subscriber](), maxWrappers)
}

// check examines v, and otherwise its fields that have the same role. A decorator passes if any of those passes: it may store each event
// with one publisher, and only announce it with another.
func check(v reflect.Value, role reflect.Type, depth int) error {
	if v = field(v); v.Kind() != reflect.Struct || depth == 0 {
		return nil
	}
	if examine := examiners[typeName(v)]; examine != nil {
		var found losses
		examine(&found, field(v, "config"))
		return errors.Join(found...)
	}
	var errs []error
	for _, inner := range v.Fields() {
		if !inner.Type().Implements(role) && !reflect.PointerTo(inner.Type()).Implements(role) || !field(inner).IsValid() {
			continue
		}
		err := check(inner, role, depth-1)
		if err == nil {
			return nil
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

var examiners = map[string]func(l *losses, config reflect.Value){
	"kafka.Publisher":        (*losses).ofKafkaPublisher,
	"nats.Publisher":         (*losses).ofNATSPublisher,
	"nats.Subscriber":        (*losses).ofNATSSubscriber,
	"amqp.Publisher":         (*losses).ofAMQPPublisher,
	"amqp.Subscriber":        (*losses).ofAMQPSubscriber,
	"redisstream.Publisher":  (*losses).ofRedisPublisher,
	"redisstream.Subscriber": (*losses).ofRedisSubscriber,
}

// losses collects the ways to lose events, each with its remedy.
type losses []error

func (l *losses) add(found bool, text string) {
	if found {
		*l = append(*l, errors.New(text))
	}
}

func (l *losses) ofKafkaPublisher(config reflect.Value) {
	acks := field(config, "OverwriteSaramaConfig", "Producer", "RequiredAcks")
	l.add(acks.CanInt() && acks.Int() != waitForAll, "watermill-kafka's publisher does not wait for the replicas, so a broker's failure loses events: "+
		"set Producer.RequiredAcks to sarama.WaitForAll in its OverwriteSaramaConfig")
}

const coreNATS = "NATS without JetStream neither stores nor repeats an event: remove JetStream.Disabled"

func (l *losses) ofNATSPublisher(config reflect.Value) {
	l.add(is(true, config, "JetStream", "Disabled"), coreNATS)
	l.add(is(true, config, "JetStream", "TrackMsgId"), "JetStream drops an event that repeats a recent UUID: remove JetStream.TrackMsgId")
}

func (l *losses) ofNATSSubscriber(config reflect.Value) {
	l.add(is(true, config, "JetStream", "Disabled"), coreNATS)
	if options := field(config, "JetStream", "SubscribeOptions"); options.Kind() == reflect.Slice {
		l.add(!hasOption(options, "ManualAck"), "the NATS client acknowledges an event that a stop or a time limit has interrupted, and so loses it: "+
			"add nats.ManualAck() to JetStream.SubscribeOptions")
		l.add(hasOption(options, "AckNone"), "JetStream does not repeat an interrupted event: remove nats.AckNone() from JetStream.SubscribeOptions")
	}
}

func (l *losses) ofAMQPPublisher(config reflect.Value) {
	l.add(is(false, config, "Publish", "ConfirmDelivery") && is(false, config, "Publish", "Transactional"),
		"Publish returns before RabbitMQ has the event: set Publish.ConfirmDelivery")
	l.add(is(true, config, "Marshaler", "NotPersistentDeliveryMode"),
		"a restart of RabbitMQ loses events that are not persistent: use a NewDurable config, without NotPersistentDeliveryMode")
}

func (l *losses) ofAMQPSubscriber(config reflect.Value) {
	// A queue with a dead-letter exchange moves the messages that another queue would drop.
	argument := func(name string) reflect.Value { return entry(field(config, "Queue", "Arguments"), name) }
	drops := !argument("x-dead-letter-exchange").IsValid()
	l.add(drops && is(true, config, "Consume", "NoRequeueOnNack"), "RabbitMQ drops an interrupted event: remove Consume.NoRequeueOnNack")
	if typeName(field(config, "TopologyBuilder")) != "amqp.DefaultTopologyBuilder" { // another builder may ignore the queue's settings
		return
	}
	const replace = ", and replace the queue once it is empty"
	l.add(is(false, config, "Queue", "Durable"), "a restart of RabbitMQ deletes the queue with its events: use a NewDurable config, or set Queue.Durable"+replace)
	for _, name := range []string{"AutoDelete", "Exclusive"} {
		l.add(is(true, config, "Queue", name), "a stop deletes the queue with its events: remove Queue."+name+replace)
	}
	limits := []string{"x-message-ttl", "x-delivery-limit"}
	if !strings.HasPrefix(argument("x-overflow").String(), "reject-publish") {
		limits = append(limits, "x-max-length", "x-max-length-bytes")
	}
	for _, name := range limits {
		limit := argument(name)
		unlimited := !limit.IsValid() || limit.CanInt() && limit.Int() < 0
		l.add(drops && !unlimited, "the RabbitMQ queue drops unhandled events: remove "+name+" from Queue.Arguments"+replace)
	}
}

func (l *losses) ofRedisPublisher(config reflect.Value) {
	positive := func(v reflect.Value) bool { return v.CanInt() && v.Int() > 0 }
	const trims = "Redis trims a stream even if its events are unread, so call XTRIM yourself: remove "
	l.add(positive(field(config, "DefaultMaxlen")), trims+"DefaultMaxlen")
	if limits := field(config, "Maxlens"); limits.Kind() == reflect.Map {
		l.add(slices.ContainsFunc(limits.MapKeys(), func(topic reflect.Value) bool { return positive(limits.MapIndex(topic)) }), trims+"Maxlens")
	}
}

func (l *losses) ofRedisSubscriber(config reflect.Value) {
	// With another FanOutOldestId than "$", each start reads the stream again, and the inbox drops the repeats.
	l.add(field(config, "ConsumerGroup").String() == "" && field(config, "FanOutOldestId").String() == "$",
		"a Redis subscriber without a group misses the events that arrive while its process is down: set ConsumerGroup")
}

// typeName returns a name such as "nats.Subscriber" for a type of one of Watermill's brokers, and otherwise "".
func typeName(v reflect.Value) string {
	if !v.IsValid() {
		return ""
	}
	match := library.FindStringSubmatch(v.Type().PkgPath())
	if match == nil {
		return ""
	}
	return match[1] + "." + v.Type().Name()
}

// field follows a path of fields, through pointers and interfaces. It returns the zero Value if it meets nil or a field is missing.
func field(v reflect.Value, path ...string) reflect.Value {
	v = indirect(v)
	for _, name := range path {
		if v.Kind() != reflect.Struct {
			return reflect.Value{}
		}
		described, ok := v.Type().FieldByName(name)
		if !ok {
			return reflect.Value{}
		}
		next, _ := v.FieldByIndexErr(described.Index) // at an embedded nil, next is the zero Value
		v = indirect(next)
	}
	return v
}

func indirect(v reflect.Value) reflect.Value {
	for v.Kind() == reflect.Interface || v.Kind() == reflect.Pointer {
		v = v.Elem()
	}
	return v
}

// is reports whether the path leads to a bool with this value.
func is(want bool, v reflect.Value, path ...string) bool {
	v = field(v, path...)
	return v.Kind() == reflect.Bool && v.Bool() == want
}

// entry returns a map's value for a string, or the zero Value.
func entry(table reflect.Value, key string) reflect.Value {
	if table.Kind() != reflect.Map || table.Type().Key() != reflect.TypeFor[string]() {
		return reflect.Value{}
	}
	return field(table.MapIndex(reflect.ValueOf(key)))
}

// hasOption reports whether one of the options is a closure that a function of this name has made.
func hasOption(options reflect.Value, name string) bool {
	for i := range options.Len() {
		if option := field(options.Index(i)); option.Kind() == reflect.Func && strings.Contains(runtime.FuncForPC(option.Pointer()).Name(), "."+name+".") {
			return true
		}
	}
	return false
}
