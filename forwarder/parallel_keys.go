package forwarder

import (
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/process/guard"
	"github.com/millrace-go/millrace/internal/transport"
)

// aloneAfterFailure is how many events a topic sends one by one after a failure. The outbox tells a refusal from an outage by
// sending an event of another key and then the failed event, so these two must not overlap.
const aloneAfterFailure = 2

// member is an event with its index in the batch.
type member struct {
	index int
	msg   *message.Message
}

// forwardKeys sends the events from the index first on, several keys at a time. It reports those that the publisher accepts, and
// marks them in sent. After a failure, it starts no later event of the batch.
//
// It returns the first failure, but reports none. A publisher may put concurrent events into one request, and then fails them all
// for the fault of one. So the caller must send the remaining events one by one.
func (p *batchPublisher) forwardKeys(b transport.Batch, first int, sent []bool) error {
	keys := byKey(b, first)
	workers := min(p.parallelism, len(keys))
	if workers < 2 {
		return nil
	}
	var sending errgroup.Group
	failure := earliest{index: b.Len()}
	for range workers {
		sending.Go(func() error {
			for key := range keys {
				for _, m := range key {
					if failure.isBefore(m.index) {
						break
					}
					receipt, err := guard.Ask(p.logger, "the relay's publisher or middleware", func() (event.Receipt, error) {
						return p.forwardOne(b, m.msg)
					})
					if err != nil {
						failure.note(m.index)
						return err // in an outage, each further key would wait for another timeout
					}
					b.Report(m.index, receipt, nil)
					sent[m.index] = true
				}
			}
			return nil
		})
	}
	return sending.Wait()
}

// logFallback names an error of forwardKeys that the outbox never sees, at most once a minute.
func (p *batchPublisher) logFallback(topic string, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.logged) >= time.Minute {
		p.logged = time.Now()
		p.logger.Info("Parallel sends failed, but the publisher accepted the events one by one",
			watermill.LogFields{"topic": topic, "error": err.Error()})
	}
}

// byKey returns a closed channel that holds the events of each key, from the index first on. An event without a key stands alone.
// byKey stops at an event that cannot be decoded, because that event's key is unknown.
func byKey(b transport.Batch, first int) <-chan []member {
	var keys [][]member
	places := map[string]int{}
	for i := first; i < b.Len(); i++ {
		msg, err := b.Message(i)
		if err != nil {
			break
		}
		key, keyed := event.Key(msg)
		place, known := places[key]
		if !keyed || !known {
			place, keys = len(keys), append(keys, nil)
		}
		if keyed {
			places[key] = place
		}
		keys[place] = append(keys[place], member{i, msg})
	}
	queue := make(chan []member, len(keys))
	for _, key := range keys {
		queue <- key
	}
	close(queue)
	return queue
}

// earliest is the lowest index that any goroutine has noted.
type earliest struct {
	mu    sync.Mutex
	index int
}

func (e *earliest) note(index int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.index = min(e.index, index)
}

func (e *earliest) isBefore(index int) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.index < index
}
