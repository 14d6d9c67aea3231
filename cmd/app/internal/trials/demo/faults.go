package demo

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"sync"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
)

// duplicates is how many records of a topic are put on it a second time.
const duplicates = 25

// killRelay kills a relay after the first event has arrived, so that other events are in flight.
func (d *run) killRelay(ctx context.Context) error {
	err := d.await(ctx, "first events", func(ctx context.Context) (int, int, error) {
		n, err := d.onTopic(ctx, d.config.Topics.Orders)
		return min(n, 1), 1, err
	})
	if err != nil {
		return err
	}
	pid, err := d.relays.kill()
	if err != nil {
		return err
	}
	d.killed++
	d.config.Say("relay %d was killed in the middle of its work; another one starts", pid)
	return nil
}

// duplicate writes some records to their topic again, like a producer that missed the acknowledgement.
func (d *run) duplicate(ctx context.Context, topic string) error {
	records, err := d.wire().read(ctx, topic)
	if err != nil {
		return err
	}
	var again []*kgo.Record
	for n := range min(duplicates, len(records)) {
		r := records[n*len(records)/min(duplicates, len(records))]
		again = append(again, &kgo.Record{Topic: topic, Partition: r.Partition, Key: r.Key, Value: r.Value, Headers: r.Headers})
	}
	if err := d.wire().repeat(ctx, topic, again); err != nil {
		return fmt.Errorf("write duplicates: %w", err)
	}
	d.config.Say("%d records of topic %s were written a second time", len(again), topic)
	return nil
}

// onTopic is how many records a topic has.
func (d *run) onTopic(ctx context.Context, topic string) (int, error) {
	n, err := d.wire().count(ctx, topic)
	return int(n), err
}

// failOneIn sets the failure rate: one in this many events fails on its first attempt.
const failOneIn = 25

var errInjected = errors.New("injected: the tax service does not answer")

// faults fails some first attempts after the handler has done its work, so that the work must be rolled back. The first failure
// is a panic.
type faults struct {
	on bool

	mu     sync.Mutex
	failed map[string]bool

	refused sync.Map // the event_ids that refuseOnce has seen
}

func (f *faults) middleware(consumer string) message.HandlerMiddleware {
	return func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			produced, err := h(msg)
			if err != nil || !f.on {
				return produced, err
			}
			switch nth := f.next(consumer + "/" + msg.Metadata.Get(event.IDKey)); nth {
			case 0:
				return produced, nil
			case 1:
				panic("injected: a bug in a handler")
			default:
				return nil, errInjected
			}
		}
	}
}

// next returns the number of this failure, or 0 if the attempt should succeed.
func (f *faults) next(attempt string) int {
	hash := fnv.New32a()
	_, _ = hash.Write([]byte(attempt))
	if hash.Sum32()%failOneIn != 0 {
		return 0
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.failed[attempt] {
		return 0
	}
	if f.failed == nil {
		f.failed = map[string]bool{}
	}
	f.failed[attempt] = true
	return len(f.failed)
}

// count is how many attempts failed. Each was followed by another, or its event is missing from the effects.
func (f *faults) count() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.failed)
}
