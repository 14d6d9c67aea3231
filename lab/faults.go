package lab

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
)

// defaultMaxDelay is the longest delay unless Faults.MaxDelay says otherwise.
const defaultMaxDelay = 100 * time.Millisecond

// errInjected is wrapped by every error that Faults injects.
var errInjected = errors.New("lab: injected")

// crashCode is the exit status of a process that got SIGKILL, as a shell reports it.
const crashCode = 137

// Faults injects faults into a handler, a subscriber or a publisher. Each rate is between 0 (never, the default) and 1 (always).
//
// The same seed gives the same faults. They depend only on the seed, the event_id and how often the wrapper has seen that id. For
// this, each wrapper keeps all ids in memory.
//
// The methods copy the value, so you can use it for several wrappers.
type Faults struct {
	Seed uint64

	// Duplicate repeats a message after it was handled or published.
	Duplicate float64
	// Reorder lets the next message with another key overtake a message. In Publish, it reverses the messages of the call, but
	// keeps the order within each key.
	Reorder float64
	// ReorderSameKey lets Reorder also swap messages with the same key. Such a transport keeps no order at all.
	ReorderSameKey bool
	// Delay delays a message by up to MaxDelay, which is 100 ms by default.
	Delay    float64
	MaxDelay time.Duration
	// Crash ends the process after the work is done and before it is acknowledged.
	Crash float64
	// DropAck does the work but reports a failure. A publisher or handler returns an error, and a subscriber nacks the delivery.
	DropAck float64
	// Error fails without doing the work.
	Error float64
	// Panic makes a handler panic after its work. It does not apply to subscribers and publishers.
	Panic float64

	// Wait waits for d, or returns the context's error. The default uses a timer.
	Wait func(ctx context.Context, d time.Duration) error
	// Exit is called for a crash. The default exits with status 137 and runs no deferred calls.
	Exit func()
	// Note is called before each fault, if it is set. Add the faults to your History, so that Judge can explain duplicates.
	Note func(Fault)
}

// Validate returns an error that names every invalid field.
func (f Faults) Validate() error {
	var errs []error
	for _, rate := range []struct {
		field string
		value float64
	}{
		{"Duplicate", f.Duplicate}, {"Reorder", f.Reorder}, {"Delay", f.Delay}, {"Crash", f.Crash}, {"DropAck", f.DropAck}, {"Error", f.Error}, {"Panic", f.Panic},
	} {
		if !(rate.value >= 0 && rate.value <= 1) {
			errs = append(errs, fmt.Errorf("%s: %v is not between 0 and 1", rate.field, rate.value))
		}
	}
	if f.MaxDelay < 0 {
		errs = append(errs, fmt.Errorf("MaxDelay: %v is negative", f.MaxDelay))
	}
	return errors.Join(errs...)
}

func (f *Faults) setDefaults() {
	f.MaxDelay = cmp.Or(f.MaxDelay, defaultMaxDelay)
	if f.Wait == nil {
		f.Wait = wait
	}
	if f.Exit == nil {
		f.Exit = func() { os.Exit(crashCode) }
	}
	if f.Note == nil {
		f.Note = func(Fault) {}
	}
}

// dice decides what happens to the messages of one wrapper.
type dice struct {
	Faults
	site string

	mu   sync.Mutex
	seen map[string]uint64
}

func (f Faults) dice(site string) (*dice, error) {
	if err := f.Validate(); err != nil {
		return nil, fmt.Errorf("lab: faults: %w", err)
	}
	f.setDefaults()
	return &dice{Faults: f, site: site, seen: map[string]uint64{}}, nil
}

// throw draws the random numbers for this delivery of the message.
func (d *dice) throw(msg *message.Message) throw {
	id := cmp.Or(msg.Metadata.Get(event.IDKey), msg.UUID)
	d.mu.Lock()
	d.seen[id]++
	n := d.seen[id]
	d.mu.Unlock()
	hash := fnv.New64a()
	_, _ = io.WriteString(hash, d.site+"\x00"+id)
	random := rand.New(rand.NewPCG(d.Seed, hash.Sum64()+n))
	return throw{dice: d, id: id, at: map[string]float64{
		duplicate: random.Float64(), reorder: random.Float64(), delay: random.Float64(), crash: random.Float64(), dropAck: random.Float64(),
		fail: random.Float64(), panics: random.Float64(), length: random.Float64(),
	}}
}

const (
	duplicate = "duplicate"
	reorder   = "reorder"
	delay     = "delay"
	crash     = "crash"
	dropAck   = "lost acknowledgement"
	fail      = "error"
	panics    = "panic"
	length    = "length"
)

// throw holds one random number for each kind of fault.
type throw struct {
	*dice
	id string
	at map[string]float64
}

// says reports whether the fault happens. If so, it calls Note.
func (t throw) says(fault string, rate float64) bool {
	if t.at[fault] >= rate {
		return false
	}
	t.Note(Fault{From: time.Now(), What: fmt.Sprintf("%s of %s at the %s", fault, t.id, t.site)})
	return true
}

// pause delays the message, if it is to be delayed.
func (t throw) pause(ctx context.Context) error {
	if !t.says(delay, t.Delay) {
		return nil
	}
	return t.Wait(ctx, t.long())
}

// long is how long this message may wait.
func (t throw) long() time.Duration { return time.Duration(t.at[length] * float64(t.MaxDelay)) }

func (t throw) err(what string) error { return fmt.Errorf("%w: %s of %s", errInjected, what, t.id) }

func wait(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Fault is an incident that may put an event on its topic twice, such as a kill, a frozen process, a lost answer or a takeover.
type Fault struct {
	From  time.Time
	Until time.Time // zero is From
	What  string
}

func (f Fault) end() time.Time {
	if f.Until.Before(f.From) {
		return f.From
	}
	return f.Until
}

// Middleware is Handler as a router middleware. It panics if f is invalid, so call Validate first.
func (f Faults) Middleware(h message.HandlerFunc) message.HandlerFunc {
	wrapped, err := f.Handler(h)
	if err != nil {
		panic(err)
	}
	return wrapped
}

// Handler wraps h with faults, or fails if f is invalid. Delay and Error happen before h runs. Duplicate, Crash, Panic and
// DropAck happen after it.
//
// Put the wrapper outside your deduplication to simulate redelivery. Put it inside to force rollbacks.
func (f Faults) Handler(h message.HandlerFunc) (message.HandlerFunc, error) {
	dice, err := f.dice("handler")
	if err != nil {
		return nil, err
	}
	return func(msg *message.Message) ([]*message.Message, error) {
		t := dice.throw(msg)
		if err := t.pause(msg.Context()); err != nil {
			return nil, err
		}
		if t.says(fail, t.Error) {
			return nil, t.err(fail)
		}
		produced, err := h(msg)
		if err != nil {
			return produced, err
		}
		if t.says(duplicate, t.Duplicate) {
			again, err := h(copyOf(msg))
			if err != nil {
				return nil, err
			}
			produced = append(produced, again...)
		}
		if t.says(crash, t.Crash) {
			t.Exit()
		}
		if t.says(panics, t.Panic) {
			panic(t.err(panics))
		}
		if t.says(dropAck, t.DropAck) {
			return nil, t.err(dropAck)
		}
		return produced, nil
	}, nil
}

// copyOf returns a second delivery of the message.
func copyOf(msg *message.Message) *message.Message {
	again := msg.Copy()
	again.SetContext(msg.Context())
	return again
}

// faultyPublisher is a publisher with faults.
type faultyPublisher struct {
	message.Publisher
	dice *dice
}

// Publisher wraps p with faults, or fails if f is invalid. Delay, Error and Reorder happen before p publishes. Duplicate, Crash
// and DropAck happen after it. The first message of a call decides the faults for the whole call.
func (f Faults) Publisher(p message.Publisher) (message.Publisher, error) {
	dice, err := f.dice("publisher")
	if err != nil {
		return nil, err
	}
	return &faultyPublisher{Publisher: p, dice: dice}, nil
}

// Publish publishes with the faults that are drawn for the first message.
func (p *faultyPublisher) Publish(topic string, messages ...*message.Message) error {
	if len(messages) == 0 {
		return p.Publisher.Publish(topic)
	}
	t := p.dice.throw(messages[0])
	if err := t.pause(context.Background()); err != nil {
		return err
	}
	if t.says(fail, t.Error) {
		return t.err(fail)
	}
	if len(messages) > 1 && t.says(reorder, t.Reorder) {
		messages = shuffled(messages, t.ReorderSameKey)
	}
	if err := p.Publisher.Publish(topic, messages...); err != nil {
		return err
	}
	if t.says(duplicate, t.Duplicate) {
		again := make([]*message.Message, len(messages))
		for i, msg := range messages {
			again[i] = copyOf(msg)
		}
		if err := p.Publisher.Publish(topic, again...); err != nil {
			return err
		}
	}
	if t.says(crash, t.Crash) {
		t.Exit()
	}
	if t.says(dropAck, t.DropAck) {
		return t.err(dropAck)
	}
	return nil
}

// shuffled returns the messages in reverse order. Messages with the same key keep their order unless sameKey is set.
func shuffled(messages []*message.Message, sameKey bool) []*message.Message {
	turned := slices.Clone(messages)
	slices.Reverse(turned)
	if sameKey {
		return turned
	}
	// Fill the slots of each key with its messages in their original order.
	waiting := map[string][]*message.Message{}
	for _, msg := range messages {
		if key, keyed := event.Key(msg); keyed {
			waiting[key] = append(waiting[key], msg)
		}
	}
	for i, msg := range turned {
		if key, keyed := event.Key(msg); keyed {
			turned[i], waiting[key] = waiting[key][0], waiting[key][1:]
		}
	}
	return turned
}
