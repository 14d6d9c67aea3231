// Package listening calls listeners. A listener takes none of a consumer's steps: it is called once, and a failure is only logged.
package listening

import (
	"errors"
	"fmt"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/delivery/route"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/process/logkeys"
	"github.com/millrace-go/millrace/internal/process/outage"
)

// Listeners are the listeners of one topic.
type Listeners struct {
	routes route.Table
	logger watermill.LoggerAdapter
	stacks outage.Flood // limits how many log lines carry the stack of a panic
}

// ByTopic works like route.ListenersByTopic, and returns listeners that can run.
func ByTopic[L route.Declarer](listeners []L, exported func(L) route.Route, logger watermill.LoggerAdapter) (map[string]*Listeners, error) {
	tables, err := route.ListenersByTopic(listeners, exported)
	topics := map[string]*Listeners{}
	for topic, table := range tables {
		topics[topic] = &Listeners{routes: table, logger: logger}
	}
	return topics, err
}

// AddTo adds a handler to the router that calls the listeners of each message's type, and then acknowledges the message.
func (l *Listeners) AddTo(router *message.Router, subscriber message.Subscriber) {
	topic, taken := l.routes[0].Topic, router.Handlers()
	name := "listener/" + topic
	for n := 2; taken[name] != nil; n++ { // the router needs a unique name for each handler
		name = fmt.Sprintf("listener.%d/%s", n, topic)
	}
	router.AddConsumerHandler(name, topic, subscriber, func(msg *message.Message) error {
		header.Unpack(msg) // the metadata may have travelled as JSON in a single header
		for _, listener := range l.routes {
			wantsEvent := listener.Type == "" || listener.Type == route.TypeOf(msg) // a listener without a type gets every event
			if !wantsEvent {
				continue
			}
			err := delivery.Recover(msg, listener.Handler)
			if err != nil && msg.Context().Err() == nil { // an error during a shutdown is not worth a line
				fields := logkeys.Consumed("", topic, msg.Metadata[event.IDKey], msg.Metadata).Fields()
				if trace := delivery.Stack(err); trace != "" && l.stacks.Admits() {
					fields["stack"] = trace
				}
				l.logger.Error("A listener has failed and misses the event", errors.New(delivery.Describe(err)), fields)
			}
		}
		return nil
	})
}
