package producer

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/millrace-go/millrace/event"
)

const (
	// sendGrace is how long sends may fail before Health says so. An election takes less.
	sendGrace = 5 * time.Second
	// sendMemory is how long a failed send counts if nobody tries again. Another relay may have taken its events over.
	sendMemory = time.Minute
)

var errNoAnswer = errors.New("no answer from the brokers")

// Health returns the error of the send that has been failing for the longest time, or nil.
func (p *Producer) Health() error {
	p.sends.mu.Lock()
	defer p.sends.mu.Unlock()
	var oldest *openSend
	for key, send := range p.sends.open {
		switch {
		case send.forgotten():
			delete(p.sends.open, key)
		case !send.failed && time.Since(send.since) < sendGrace:
		case oldest == nil || send.since.Before(oldest.since):
			oldest = &send
		}
	}
	if oldest == nil {
		return nil
	}
	return fmt.Errorf("kafka: sending to %q has failed for %s: %w", oldest.topic, time.Since(oldest.since).Round(time.Second), oldest.err)
}

// sends tracks the send queues and destinations that wait for an answer, or whose last wait failed.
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

// end records the result of a wait. A verdict on a message or a topic proves that the brokers answer.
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
