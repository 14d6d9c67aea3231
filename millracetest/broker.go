package millracetest

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/transport"
)

// broker keeps messages in order and delivers them on request. Watermill's GoChannel cannot say when all are handled.
type broker struct {
	subscriptions []*subscription

	mu      sync.Mutex // the relay publishes from several goroutines, but never during deliver
	records []record
}

type record struct {
	delivery event.Delivery
	msg      *message.Message
	slice    int // how many records from this one on may share a slice; 0 for most
}

func (b *broker) Publish(topic string, messages ...*message.Message) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	for i, msg := range messages {
		if msg == nil {
			return fmt.Errorf("message %d is nil", i)
		}
		delivery := event.Delivery{Topic: topic, Offset: int64(len(b.records)), Timestamp: time.Now()}
		if key, ok := event.Key(msg); ok {
			delivery.Key = []byte(key)
		}
		b.records = append(b.records, record{delivery: delivery, msg: clone(msg)})
	}
	return nil
}

func (*broker) Close() error { return nil }

// clone also copies the payload, which Message.Copy shares.
func clone(msg *message.Message) *message.Message {
	msg = msg.Copy()
	msg.Payload = bytes.Clone(msg.Payload)
	return msg
}

// deliver returns when each consumer has acknowledged all records of its topic.
func (b *broker) deliver(ctx context.Context) error {
	for _, s := range b.subscriptions {
		for s.next < len(b.records) && !s.closed.Load() {
			r, n := b.records[s.next], 1
			var err error
			switch {
			case r.delivery.Topic != s.topic:
			case r.slice > 0 && s.taker != nil && !s.wrapped:
				n = r.slice
				err = s.offer(ctx, b.records[s.next:][:n])
			default:
				err = s.deliver(ctx, r)
			}
			if err != nil {
				return fmt.Errorf("consumer %q: %w", s.consumer, err)
			}
			s.next += n
		}
	}
	return nil
}

func (k *Kit) newSubscription(consumer, topic string) (message.Subscriber, error) {
	b := &k.broker
	b.mu.Lock() // a test can start several routers at once
	defer b.mu.Unlock()
	s := &subscription{kit: k, consumer: consumer, topic: topic, messages: make(chan *message.Message)}
	for _, earlier := range b.subscriptions {
		if earlier.consumer == consumer && earlier.topic == topic && earlier.closed.Load() { // a restarted router continues where it has stopped
			s.next = earlier.next
		}
	}
	b.subscriptions = append(b.subscriptions, s)
	return s, nil
}

// subscription is the message.Subscriber of one consumer.
type subscription struct {
	kit             *Kit // nil for a listener
	consumer, topic string
	next            int // the first record that it has not passed
	messages        chan *message.Message
	sending         sync.Mutex // keeps messages open, because a test can stop its router at any time
	closed          atomic.Bool

	taker         transport.Taker // nil unless a route takes slices
	wrapped       bool            // the test's own middleware wraps each event, so there are no slices
	rollBackFirst *sql.DB         // nil without Config.RollBackFirst
}

// Subscribe closes the channel when ctx ends, because Watermill's router may stop a handler that way alone.
func (s *subscription) Subscribe(ctx context.Context, _ string) (<-chan *message.Message, error) {
	s.taker = transport.ConsumerOf(ctx, s).Taker
	context.AfterFunc(ctx, s.end)
	return s.messages, nil
}

func (s *subscription) Close() error {
	s.end()
	return nil
}

func (s *subscription) end() {
	s.sending.Lock()
	defer s.sending.Unlock()
	if !s.closed.Swap(true) {
		close(s.messages)
	}
}

// deliver repeats a record until it is acknowledged.
func (s *subscription) deliver(ctx context.Context, r record) error {
	handling, cancel := context.WithCancel(context.WithoutCancel(ctx)) // the kit's deadline must not shorten the handler's time
	defer cancel()
	for {
		msg := clone(r.msg)
		msg.SetContext(transport.WithDelivery(handling, r.delivery))
		if err := s.send(msg); err != nil {
			return err
		}
		select {
		case <-msg.Acked():
			return nil
		case <-msg.Nacked():
		case <-ctx.Done():
		}
		if err := backoff.Sleep(ctx, pause); err != nil {
			return err
		}
	}
}

func (s *subscription) send(msg *message.Message) error {
	s.sending.Lock()
	defer s.sending.Unlock()
	if s.closed.Load() {
		return errors.New("its router has stopped during a delivery: stop it only after Deliver, Drain or Advance has returned")
	}
	s.messages <- msg // the router takes it at once
	return nil
}
