package lab_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/lab"
)

func keyed(n, version int) *message.Message {
	return event.New("order.changed", nil, event.Aggregate("order", fmt.Sprint(n), int64(version)), event.WithID(id(n, version)))
}

// sink is a publisher that keeps ids.
type sink struct{ ids []string }

func (s *sink) Publish(_ string, messages ...*message.Message) error {
	for _, msg := range messages {
		s.ids = append(s.ids, msg.UUID)
	}
	return nil
}

func (s *sink) Close() error { return nil }

func TestTheSameSeedMakesTheSameFaults(t *testing.T) {
	run := func(seed uint64, order []int) map[string]string {
		h, err := lab.Faults{Seed: seed, Error: 0.2, DropAck: 0.2, Duplicate: 0.2, Panic: 0.1}.Handler(
			func(*message.Message) ([]*message.Message, error) { return nil, nil })
		require.NoError(t, err)
		fates := map[string]string{}
		for _, n := range order {
			func() {
				defer func() {
					if r := recover(); r != nil {
						fates[fmt.Sprint(n)] += fmt.Sprint(r)
					}
				}()
				_, err := h(keyed(n, 1))
				fates[fmt.Sprint(n)] += fmt.Sprint(err)
			}()
		}
		return fates
	}
	var up, down []int
	for n := range 200 {
		up, down = append(up, n, n), append(down, 199-n, 199-n)
	}
	require.Equal(t, run(1, up), run(1, down), "whatever order they come in")
	require.NotEqual(t, run(1, up), run(2, up))
}

func TestRatesAreKept(t *testing.T) {
	exits, noted := 0, 0
	h, err := lab.Faults{Error: 0.25, Crash: 0.5, Exit: func() { exits++ }, Note: func(lab.Fault) { noted++ }}.Handler(
		func(*message.Message) ([]*message.Message, error) { return nil, nil })
	require.NoError(t, err)
	failed := 0
	for n := range 4000 {
		if _, err := h(keyed(n, 1)); err != nil {
			require.ErrorIs(t, err, lab.ErrInjected)
			failed++
		}
	}
	require.InDelta(t, 1000, failed, 150)
	require.InDelta(t, 1500, exits, 150)
	require.Equal(t, failed+exits, noted)
	for _, rates := range []lab.Faults{{Error: -0.1}, {Panic: 1.1}, {MaxDelay: -1}} {
		_, err := rates.Handler(nil)
		require.Error(t, err)
		_, err = rates.Publisher(nil)
		require.Error(t, err)
		_, err = rates.Subscriber(nil)
		require.Error(t, err)
		require.Panics(t, func() { rates.Middleware(nil) })
	}
}

func TestAHandlerMeetsWhatABrokerDoes(t *testing.T) {
	ran := 0
	plain := func(*message.Message) ([]*message.Message, error) {
		ran++
		return []*message.Message{message.NewMessage("produced", nil)}, nil
	}
	for name, c := range map[string]struct {
		faults   lab.Faults
		ran      int
		produced int
		err      bool
	}{
		"none":                 {lab.Faults{}, 1, 1, false},
		"duplicate":            {lab.Faults{Duplicate: 1}, 2, 2, false},
		"error":                {lab.Faults{Error: 1}, 0, 0, true},
		"lost acknowledgement": {lab.Faults{DropAck: 1}, 1, 0, true},
	} {
		t.Run(name, func(t *testing.T) {
			ran = 0
			produced, err := c.faults.Middleware(plain)(keyed(0, 1))
			require.Equal(t, c.err, err != nil)
			require.Equal(t, c.ran, ran)
			require.Len(t, produced, c.produced)
		})
	}
	ran = 0
	require.Panics(t, func() { _, _ = lab.Faults{Panic: 1}.Middleware(plain)(keyed(0, 1)) })
	require.Equal(t, 1, ran, "after the work")
	errOwn := errors.New("own")
	_, err := lab.Faults{Duplicate: 1, Crash: 1}.Middleware(func(*message.Message) ([]*message.Message, error) { return nil, errOwn })(keyed(0, 1))
	require.Equal(t, errOwn, err, "a failure is left as it is")
}

func TestDelaysAreBoundedAndDriven(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := lab.Faults{Delay: 1, MaxDelay: time.Hour}.Middleware(func(*message.Message) ([]*message.Message, error) { return nil, nil })
		began := time.Now()
		_, err := h(keyed(0, 1))
		require.NoError(t, err)
		require.Positive(t, time.Since(began))
		require.Less(t, time.Since(began), time.Hour)

		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		msg := keyed(0, 2)
		msg.SetContext(ctx)
		_, err = h(msg)
		require.ErrorIs(t, err, context.Canceled)
	})
	var asked []time.Duration
	p, err := lab.Faults{Delay: 1, Wait: func(_ context.Context, d time.Duration) error {
		asked = append(asked, d)
		return nil
	}}.Publisher(&sink{})
	require.NoError(t, err)
	require.NoError(t, p.Publish(topic, keyed(0, 1)))
	require.Len(t, asked, 1)
	require.LessOrEqual(t, asked[0], 100*time.Millisecond)
}

func TestAPublisherSaysWhatIsNotSo(t *testing.T) {
	for name, c := range map[string]struct {
		faults lab.Faults
		want   []string
		err    bool
	}{
		"none":                 {lab.Faults{}, []string{id(0, 1), id(0, 2), id(1, 1)}, false},
		"duplicate":            {lab.Faults{Duplicate: 1}, []string{id(0, 1), id(0, 2), id(1, 1), id(0, 1), id(0, 2), id(1, 1)}, false},
		"error":                {lab.Faults{Error: 1}, nil, true},
		"lost acknowledgement": {lab.Faults{DropAck: 1}, []string{id(0, 1), id(0, 2), id(1, 1)}, true},
		"reorder":              {lab.Faults{Reorder: 1}, []string{id(1, 1), id(0, 1), id(0, 2)}, false},
		"reorder within keys":  {lab.Faults{Reorder: 1, ReorderSameKey: true}, []string{id(1, 1), id(0, 2), id(0, 1)}, false},
	} {
		t.Run(name, func(t *testing.T) {
			var to sink
			p, err := c.faults.Publisher(&to)
			require.NoError(t, err)
			err = p.Publish(topic, keyed(0, 1), keyed(0, 2), keyed(1, 1))
			require.Equal(t, c.err, err != nil)
			require.Equal(t, c.want, to.ids)
			require.NoError(t, p.Publish(topic), "nothing")
			require.NoError(t, p.Close())
		})
	}
}

// received runs messages through a faulty subscriber into a handler that acknowledges, and returns what it got.
func received(t *testing.T, f lab.Faults, enough int, messages ...*message.Message) []string {
	t.Helper()
	from := fakeSubscriber{messages: messages}
	s, err := f.Subscriber(&from)
	require.NoError(t, err)
	out, err := s.Subscribe(t.Context(), topic)
	require.NoError(t, err)
	var ids []string
	for msg := range out {
		ids = append(ids, msg.UUID)
		msg.Ack()
		if len(ids) == enough {
			require.NoError(t, s.Close())
		}
	}
	require.NoError(t, s.Close(), "again")
	return ids
}

// fakeSubscriber delivers all messages at once, like a subscriber that handles keys in parallel. It redelivers nacked
// messages.
type fakeSubscriber struct {
	messages []*message.Message
	closed   chan struct{}
	once     sync.Once
	running  sync.WaitGroup
}

func (s *fakeSubscriber) Subscribe(ctx context.Context, _ string) (<-chan *message.Message, error) {
	out := make(chan *message.Message)
	s.closed = make(chan struct{})
	ctx, cancel := context.WithCancel(ctx)
	s.running.Go(func() {
		defer close(out)
		defer cancel()
		again := make(chan *message.Message, len(s.messages))
		deliver := func(msg *message.Message) {
			msg = msg.Copy()
			msg.SetContext(ctx)
			select {
			case out <- msg:
			case <-s.closed:
				return
			}
			s.running.Go(func() {
				select {
				case <-msg.Acked():
				case <-msg.Nacked():
					again <- msg
				case <-ctx.Done():
				}
			})
		}
		for _, msg := range s.messages {
			deliver(msg)
		}
		for {
			select {
			case msg := <-again:
				deliver(msg)
			case <-s.closed:
				return
			}
		}
	})
	return out, nil
}

func (s *fakeSubscriber) Close() error {
	s.once.Do(func() { close(s.closed) })
	s.running.Wait()
	return nil
}

func TestASubscriberDeliversWhatABrokerMay(t *testing.T) {
	require.Equal(t, []string{id(0, 1), id(1, 1)}, received(t, lab.Faults{}, 2, keyed(0, 1), keyed(1, 1)))
	require.Equal(t, []string{id(1, 1), id(0, 1)}, received(t, lab.Faults{Reorder: 1, MaxDelay: time.Hour}, 2, keyed(0, 1), keyed(1, 1)))
	require.Equal(t, []string{id(0, 1), id(0, 2)}, received(t, lab.Faults{Reorder: 1, MaxDelay: time.Hour}, 2, keyed(0, 1), keyed(0, 2)),
		"not within a key")
	require.Equal(t, []string{id(0, 2), id(0, 1)},
		received(t, lab.Faults{Reorder: 1, ReorderSameKey: true, MaxDelay: time.Hour}, 2, keyed(0, 1), keyed(0, 2)))
	require.Equal(t, []string{id(0, 1)}, received(t, lab.Faults{Reorder: 1, MaxDelay: time.Millisecond}, 1, keyed(0, 1)),
		"nothing is held for ever")
	require.Equal(t, []string{id(0, 1), id(0, 1)}, received(t, lab.Faults{Duplicate: 1}, 2, keyed(0, 1)))
	require.Equal(t, []string{id(0, 1), id(0, 1), id(0, 1)}, received(t, lab.Faults{DropAck: 1}, 3, keyed(0, 1)), "redelivered")
	exits := make(chan struct{}, 10)
	received(t, lab.Faults{Crash: 1, Exit: func() { exits <- struct{}{} }}, 1, keyed(0, 1))
	require.Len(t, exits, 1)
}

func TestAFaultySubscriberWorksOnAChannel(t *testing.T) {
	channel := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, watermill.NopLogger{})
	s, err := lab.Faults{Seed: 7, Duplicate: 0.3, DropAck: 0.3, Delay: 0.3, Reorder: 0.3, MaxDelay: time.Millisecond}.Subscriber(channel)
	require.NoError(t, err)
	out, err := s.Subscribe(t.Context(), topic)
	require.NoError(t, err)
	var want []string
	for n := range 50 {
		want = append(want, id(n, 1))
		require.NoError(t, channel.Publish(topic, keyed(n, 1)))
	}
	got := map[string]bool{}
	for len(got) < len(want) {
		msg := <-out
		got[msg.UUID] = true
		msg.Ack()
	}
	require.NoError(t, s.Close())
	for range out { // to its end
	}
}
