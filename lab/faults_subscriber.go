package lab

import (
	"context"
	"sync"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
)

// faultySubscriber is a subscriber with faults.
type faultySubscriber struct {
	message.Subscriber
	dice *dice

	closing   chan struct{}
	closeOnce sync.Once
	running   sync.WaitGroup
}

// Subscriber wraps s with faults, or fails if f is invalid. Delay and Reorder happen before a delivery. Duplicate, Crash and
// DropAck happen after it was handled. A message waits at most MaxDelay to be overtaken.
func (f Faults) Subscriber(s message.Subscriber) (message.Subscriber, error) {
	dice, err := f.dice("subscriber")
	if err != nil {
		return nil, err
	}
	return &faultySubscriber{Subscriber: s, dice: dice, closing: make(chan struct{})}, nil
}

// Subscribe delivers until ctx ends or the subscriber is closed.
func (s *faultySubscriber) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	in, err := s.Subscriber.Subscribe(ctx, topic)
	if err != nil {
		return nil, err
	}
	out := make(chan *message.Message)
	d := &delivering{faultySubscriber: s, out: out}
	s.running.Go(func() {
		d.run(ctx, in)
		d.handling.Wait()
		close(out)
	})
	return out, nil
}

// Close closes the subscriber and waits for its deliveries to end. It may be called again.
func (s *faultySubscriber) Close() error {
	s.closeOnce.Do(func() { close(s.closing) })
	err := s.Subscriber.Close()
	s.running.Wait()
	return err
}

// delivering is one subscription.
type delivering struct {
	*faultySubscriber
	out      chan<- *message.Message
	handling sync.WaitGroup
}

// held is a message that waits to be overtaken.
type held struct {
	msg    *message.Message
	throw  throw
	late   chan struct{} // closed when it has waited long enough
	cancel context.CancelFunc
}

func (d *delivering) run(ctx context.Context, in <-chan *message.Message) {
	var h *held
	release := func() {
		h.cancel()
		d.deliver(h.msg, h.throw)
		h = nil
	}
	defer func() {
		if h != nil {
			release()
		}
	}()
	for {
		var late chan struct{}
		if h != nil {
			late = h.late
		}
		select {
		case <-late:
			release()
		case msg, open := <-in:
			if !open {
				return
			}
			t := d.dice.throw(msg)
			switch {
			case h != nil:
				if !t.ReorderSameKey && sameKey(h.msg, msg) {
					release()
				}
				d.deliver(msg, t)
				if h != nil {
					release()
				}
			case t.says(reorder, t.Reorder):
				h = d.hold(ctx, msg, t)
			default:
				d.deliver(msg, t)
			}
		}
	}
}

// hold keeps a message back for a while.
func (d *delivering) hold(ctx context.Context, msg *message.Message, t throw) *held {
	ctx, cancel := context.WithCancel(ctx)
	h := &held{msg: msg, throw: t, late: make(chan struct{}), cancel: cancel}
	d.handling.Go(func() {
		_ = t.Wait(ctx, t.MaxDelay) // A cancelled wait also releases the message.
		close(h.late)
	})
	return h
}

func sameKey(a, b *message.Message) bool {
	one, keyed := event.Key(a)
	other, alsoKeyed := event.Key(b)
	return keyed && alsoKeyed && one == other
}

// deliver sends the message in order, then waits for its result in another goroutine.
func (d *delivering) deliver(msg *message.Message, t throw) {
	if err := t.pause(msg.Context()); err != nil {
		msg.Nack()
		return
	}
	first := copyOf(msg)
	if !d.send(msg, first) {
		msg.Nack()
		return
	}
	d.handling.Go(func() {
		acked := d.handled(msg, first)
		if acked && t.says(duplicate, t.Duplicate) {
			again := copyOf(msg)
			acked = d.send(msg, again) && d.handled(msg, again)
		}
		if acked && t.says(crash, t.Crash) {
			t.Exit()
		}
		if acked && !t.says(dropAck, t.DropAck) {
			msg.Ack()
			return
		}
		msg.Nack()
	})
}

func (d *delivering) send(original, msg *message.Message) bool {
	select {
	case d.out <- msg:
		return true
	case <-original.Context().Done():
	case <-d.closing:
	}
	return false
}

// handled says whether the delivery was acknowledged.
func (d *delivering) handled(original, msg *message.Message) bool {
	select {
	case <-msg.Acked():
		return true
	case <-msg.Nacked():
	case <-original.Context().Done():
	}
	select { // If both happened, the acknowledgement wins.
	case <-msg.Acked():
		return true
	default:
		return false
	}
}
