package kafka

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/internal/process/outage"
)

const (
	// readGrace is how long reads may fail before Health says so. An election takes less.
	readGrace = 2 * time.Second
	// failureMemory is how long a failure counts if it is not repeated. franz-go waits 10 s for a broker and pauses up to 5 s.
	failureMemory = 20 * time.Second
)

// Health returns an error while sending fails: a batch has waited 5 s for its acknowledgement, or the last batch of a partition
// failed within the last minute. A refused message does not count, and neither does a missing or forbidden topic. Health makes
// no request, so it returns nil for a publisher that has had nothing to send.
func (p *Publisher) Health() error { return p.producer.Health() }

// Health returns an error while reading fails: a subscription has repeatedly failed, for 2 s or more, to reach a broker, to join
// its group or to fetch. The error ends when the same step succeeds, or 20 s after its last failure. Health makes no request.
func (s *Subscriber) Health() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	var errs []error
	for sub := range s.live {
		if lasted, err := sub.reads.longest(); lasted >= readGrace {
			errs = append(errs, fmt.Errorf("kafka: reading %q has failed for %s: %w", sub.topic, lasted.Round(time.Second), err))
		}
	}
	return errors.Join(errs...)
}

// failures tracks for how long each step has been failing. The zero value is ready for concurrent use.
type failures struct {
	mu    sync.Mutex
	steps map[any]failure
}

type failure struct {
	since, last, remind time.Time
	err                 error
}

// add records a failure. due is true for the first failure of a step, and then at growing intervals.
func (f *failures) add(step any, err error) (lasted time.Duration, due bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	known := f.steps[step]
	if now.Sub(known.last) > failureMemory {
		known = failure{since: now}
		maps.DeleteFunc(f.steps, func(_ any, old failure) bool { return now.Sub(old.last) > failureMemory })
	}
	known.last, known.err = now, err
	if due = !now.Before(known.remind); due {
		known.remind = now.Add(outage.Pause(now.Sub(known.since)))
	}
	if f.steps == nil {
		f.steps = map[any]failure{}
	}
	f.steps[step] = known
	return now.Sub(known.since), due
}

// worthLogging reports whether a log line with this text is due. For a reminder it adds the duration to fields.
func (f *failures) worthLogging(text string, fields watermill.LogFields) bool {
	lasted, due := f.add(text, nil)
	if lasted > 0 {
		fields["failing_for"] = lasted.Round(time.Second).String()
	}
	return due
}

func (f *failures) remove(steps ...any) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, step := range steps {
		delete(f.steps, step)
	}
}

// longest returns the current failure that has been repeated for the longest time.
func (f *failures) longest() (lasted time.Duration, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, known := range f.steps {
		if span := known.last.Sub(known.since); span > lasted && time.Since(known.last) <= failureMemory {
			lasted, err = span, known.err
		}
	}
	return lasted, err
}

// These are the steps of reading.
type (
	reaching         int32 // a broker, or anySeed
	connectingTo     int32 // a broker
	fetchingFrom     int32 // a broker
	readingPartition int32
	joining          struct{}
)

// anySeed stands for all addresses in Connection.Brokers. They matter only while no broker answers.
const anySeed reaching = -1

func (s *groupSubscription) fetchFailed(topic string, number int32, err error) {
	if errors.Is(err, context.Canceled) || errors.Is(err, errForeign) { // a refusal is logged already, and reading has not failed
		return
	}
	var step any = readingPartition(number)
	if topic == "" || number < 0 {
		step = joining{}
	}
	s.reads.add(step, err)
	if fields := (watermill.LogFields{"partition": number}); s.logged.worthLogging("fetch: "+err.Error(), fields) {
		s.symptoms.Error("Fetch failed", err, fields)
	}
}

// readWatcher records a subscription's failed connections and requests. franz-go retries those without returning an error.
type readWatcher struct{ reads *failures }

// OnBrokerConnect implements kgo.HookBrokerConnect. franz-go fetches on a separate connection (loadConnection in its broker.go), so
// a broker can answer heartbeats while no fetch reaches it. Only a successful connection or fetch ends the failure to connect.
func (w readWatcher) OnBrokerConnect(broker kgo.BrokerMetadata, _ time.Duration, _ net.Conn, err error) {
	w.failed(max(reaching(broker.NodeID), anySeed), broker, err)
	if err == nil {
		w.reads.remove(connectingTo(broker.NodeID))
	} else if broker.NodeID >= 0 { // seeds have negative ids
		w.failed(connectingTo(broker.NodeID), broker, err)
	}
}

// OnBrokerE2E implements kgo.HookBrokerE2E.
func (w readWatcher) OnBrokerE2E(broker kgo.BrokerMetadata, key int16, result kgo.BrokerE2E) {
	var step any = max(reaching(broker.NodeID), anySeed)
	switch kmsg.Key(key) {
	case kmsg.ApiVersions, kmsg.SASLHandshake, kmsg.SASLAuthenticate: // OnBrokerConnect gets their result
		return
	case kmsg.Fetch:
		step = fetchingFrom(broker.NodeID)
		if result.Err() == nil {
			w.reads.remove(connectingTo(broker.NodeID))
		}
	}
	if result.Err() == nil {
		w.reads.remove(step, reaching(broker.NodeID), anySeed)
	}
	w.failed(step, broker, result.Err())
}

func (w readWatcher) failed(step any, broker kgo.BrokerMetadata, err error) {
	if err != nil && !errors.Is(err, context.Canceled) {
		w.reads.add(step, fmt.Errorf("broker at %s: %w", net.JoinHostPort(broker.Host, strconv.Itoa(int(broker.Port))), err))
	}
}
