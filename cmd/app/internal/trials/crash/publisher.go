package crash

import (
	"context"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/kafka"
)

// publisher returns the relay's publisher, with the worker's faults.
func (w *worker) publisher() (forwarder.Producer, error) {
	if w.OnPostgres {
		return w.logPublisher()
	}
	out, err := kafka.NewPublisher(kafka.PublisherConfig{
		Connection: w.brokers(), MaxMessageBytes: w.MaxBytes, DeliveryTimeout: 20 * time.Second,
	}, w.logger)
	return toKafka{out, w.withFaults(out)}, err
}

func (w *worker) withFaults(out forwarder.Producer) forwarder.Producer {
	wrapped := newPublisher(out, w)
	switch {
	case w.Unsent:
		return &unsent{wrapped}
	case w.Mixed:
		return &mixed{wrapped}
	}
	return wrapped
}

// toKafka sends through the faults. It keeps the publisher's other methods, because a forwarder looks for them.
type toKafka struct {
	*kafka.Publisher
	faulty forwarder.Producer
}

func (t toKafka) Produce(ctx context.Context, topic string, generation uint64, msgs []*message.Message, onResult func(int, event.Receipt, error)) {
	t.faulty.Produce(ctx, topic, generation, msgs, onResult)
}

// publisher wraps a broker's publisher with crash points before, during and after sending.
type publisher struct {
	forwarder.Producer
	trigger *trigger
	sockets *sockets

	mu      sync.Mutex
	handed  int
	refused map[string]uint64 // topic -> the generation in which events failed here
}

func newPublisher(out forwarder.Producer, w *worker) *publisher {
	return &publisher{Producer: out, trigger: w.trigger, sockets: &w.sockets, refused: map[string]uint64{}}
}

func (p *publisher) Produce(
	ctx context.Context, topic string, generation uint64, msgs []*message.Message, onResult func(int, event.Receipt, error),
) {
	p.mu.Lock()
	refused, before := generation <= p.refused[topic], p.handed
	if !refused {
		p.handed += len(msgs)
	}
	p.mu.Unlock()
	if refused {
		refuse(0, len(msgs), event.ErrNotAttempted, onResult)
		return
	}
	first := 0
	action := p.trigger.due(beforeSending, "")
	if f := p.trigger.fault; f != nil && f.Seam == partlySent && before < f.Nth && before+len(msgs) >= f.Nth {
		first = f.Nth - before
		p.sendPart(ctx, topic, generation, msgs[:first], onResult)
		action = p.trigger.now()
	}
	switch action {
	case Reset:
		p.sockets.cut()
	case Error:
		p.mu.Lock()
		p.refused[topic] = generation
		p.mu.Unlock()
		if first < len(msgs) {
			refuse(first, first+1, errInjected, onResult)
			refuse(first+1, len(msgs), event.ErrNotAttempted, onResult)
		}
		return
	default:
		p.trigger.act(action)
	}
	if first == len(msgs) {
		return
	}
	p.Producer.Produce(ctx, topic, generation, msgs[first:], func(i int, receipt event.Receipt, err error) {
		if err == nil {
			switch action := p.trigger.due(onAcknowledged, ""); action {
			case Reset:
				p.sockets.cut()
			case Error: // Later calls are refused, so that they cannot overtake the failed event.
				p.mu.Lock()
				p.refused[topic] = generation
				p.mu.Unlock()
				receipt, err = event.Receipt{}, errInjected
			default:
				p.trigger.act(action)
			}
		}
		onResult(first+i, receipt, err)
	})
}

// sendPart sends messages and waits for their results.
func (p *publisher) sendPart(
	ctx context.Context, topic string, generation uint64, msgs []*message.Message, onResult func(int, event.Receipt, error),
) {
	var results sync.WaitGroup
	results.Add(len(msgs))
	p.Producer.Produce(ctx, topic, generation, msgs, func(i int, receipt event.Receipt, err error) {
		onResult(i, receipt, err)
		results.Done()
	})
	results.Wait()
}

func refuse(from, to int, err error, onResult func(int, event.Receipt, error)) {
	for i := from; i < to; i++ {
		onResult(i, event.Receipt{}, err)
	}
}

// unsent acknowledges events and never sends them. It shows that a receipt before the send loses events.
type unsent struct{ *publisher }

func (u *unsent) Produce(_ context.Context, _ string, _ uint64, msgs []*message.Message, onResult func(int, event.Receipt, error)) {
	for i := range msgs {
		onResult(i, event.Receipt{Partition: -1, Offset: -1}, nil)
	}
}

// mixed sends the first half of the first batch. It loses the answer for the next event, refuses another permanently and does not
// attempt the rest. It sends no later batch.
type mixed struct{ *publisher }

func (m *mixed) Produce(
	ctx context.Context, topic string, generation uint64, msgs []*message.Message, onResult func(int, event.Receipt, error),
) {
	m.mu.Lock()
	first := m.refused[topic] == 0
	m.refused[topic] = max(generation, 1)
	m.mu.Unlock()
	if !first || len(msgs) < mixedParts {
		refuse(0, len(msgs), event.ErrNotAttempted, onResult)
		return
	}
	half := len(msgs) / 2
	m.sendPart(ctx, topic, generation, msgs[:half], onResult)
	m.sendPart(ctx, topic, generation, msgs[half:half+1], func(int, event.Receipt, error) {})
	m.trigger.report(word{Reached: true})
	onResult(half, event.Receipt{}, errInjected)
	onResult(half+1, event.Receipt{}, event.Permanent(errInjected))
	refuse(half+2, len(msgs), event.ErrNotAttempted, onResult)
}

// mixedParts is the smallest batch that mixed divides.
const mixedParts = 6
