package producer

// This file tells a health check whether sending works. Code that waits for a broker calls sends.begin before the wait, and sends.end
// after it. Health reports a wait that has failed, or that has lasted too long.

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/millrace-go/millrace/event"
)

const (
	// sendGrace is how long a send may go without success before Health reports it. Kafka elects a new leader in less time.
	sendGrace = 5 * time.Second
	// sendMemory is how long Health reports a failed send that nobody repeats. The failure must expire, because another process may
	// have sent the events since.
	sendMemory = time.Minute
)

var errNoAnswer = errors.New("no answer from the brokers")

// Health returns the error of the send that has been failing for the longest time, or nil.
func (p *Producer) Health() error {
	oldest := p.sends.oldest(func(send openSend) bool { return send.failed || time.Since(send.since) >= sendGrace })
	if oldest == nil {
		return nil
	}
	return fmt.Errorf("kafka: sending to %q has failed for %s: %w", oldest.topic, time.Since(oldest.since).Round(time.Second), oldest.err)
}

// WhyWait returns the latest error of the topic's longest running wait, such as Kafka's NOT_ENOUGH_REPLICAS. It returns nil if no send
// to the topic waits.
func (p *Producer) WhyWait(topic string) error {
	oldest := p.sends.oldest(func(send openSend) bool { return send.topic == topic && send.ended.IsZero() })
	if oldest == nil {
		return nil
	}
	return oldest.err
}

// sends tracks the waits for a broker that are running or have failed. The key of open is the waiter: a *sendQueue that sends a batch,
// or a *destination that asks for a topic's partitions.
type sends struct {
	mu   sync.Mutex
	open map[any]openSend
}

type openSend struct {
	topic        string
	since, ended time.Time // ended is zero during a wait
	failed       bool
	err          error
}

func (s openSend) forgotten() bool { return !s.ended.IsZero() && time.Since(s.ended) > sendMemory }

// oldest returns a copy of the earliest wait that matches, or nil.
func (s *sends) oldest(matches func(openSend) bool) (oldest *openSend) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, send := range s.open {
		switch {
		case send.forgotten():
			delete(s.open, key)
		case matches(send) && (oldest == nil || send.since.Before(oldest.since)):
			oldest = &send
		}
	}
	return oldest
}

// begin records the start of a wait. If the same waiter has failed recently, begin keeps the earlier start time, so that Health reports
// the whole length of the failure.
func (s *sends) begin(key any, topic string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	send, ok := s.open[key]
	if !ok || send.forgotten() {
		send = openSend{topic: topic, since: time.Now(), err: errNoAnswer}
	}
	send.ended = time.Time{}
	s.open[key] = send
}

// explain records why a wait continues.
func (s *sends) explain(key any, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if send, ok := s.open[key]; ok && err != nil {
		send.err = err
		s.open[key] = send
	}
}

// end records the result of a wait. If the broker has refused a message or a topic, the wait counts as healthy, because the broker has
// answered. A refusal with ErrClock is the exception, and counts as a failure.
func (s *sends) end(key any, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil || event.IsPermanent(err) || errors.Is(err, event.ErrTopicUnavailable) && !errors.Is(err, ErrClock) {
		delete(s.open, key)
		return
	}
	send, ok := s.open[key]
	if !ok { // a concurrent wait for the same topic got its answer
		return
	}
	send.ended, send.failed, send.err = time.Now(), true, err
	s.open[key] = send
}
