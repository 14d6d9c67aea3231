package integration_test

import (
	"context"
	"database/sql"
	"errors"
	"maps"
	"runtime"
	"strings"
	"sync"
	"testing"
	"unicode"
	"unicode/utf8"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/pipeline"
)

// The first attempt fails after its write, the second panics after it: neither leaves anything, the third counts.
func TestFailedAttemptsLeaveNothing(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 1)
	consumer := s.name("projection")
	var attempts counter
	s.consume(consumer, s.topic, handlers.Raw(func(ctx context.Context, _ *sql.Tx, msg *message.Message) error {
		if err := effect(ctx, consumer, msg); err != nil {
			return err
		}
		switch attempts.add(msg.UUID) {
		case 1:
			return errFailed
		case 2:
			panic("second attempt")
		}
		return nil
	}))
	msg := orderEvent("7", 1)
	s.produce(copyOf(msg, s.topic, 0))
	s.awaitCommitted(consumer, s.topic)
	s.awaitEffects(consumer, msg.UUID)
	require.Equal(t, 3, attempts.of(msg.UUID))
	require.Equal(t, []string{"done"}, s.column("select state from millrace.inbox"))
	require.Zero(t, s.count("select count(*) from millrace.outbox"), "no dead letter")
}

// Middleware of the user's own, outside and inside ours, changes neither the number of attempts nor what becomes of the event.
func TestAlwaysFailingHandlerIsTriedFourTimesThenDeadLetteredOnce(t *testing.T) {
	t.Parallel()
	testkit.AsInReadme(t)
	for name, own := range map[string]bool{"as it comes": false, "with middleware of the user's own": true} {
		t.Run(name, func(t *testing.T) {
			s := newSystem(t, 1)
			consumer := s.name("projection")
			var outside, inside, attempts counter
			p := s.pipeline(pipeline.Config{ConsumeOnly: true})
			if own {
				p.Router().AddMiddleware(counting(&outside))
			}
			handler := func(msg *message.Message) error {
				if attempts.add(msg.UUID); msg.UUID == "bad" {
					return errFailed
				}
				return effect(msg.Context(), consumer, msg)
			}
			if own {
				require.NoError(t, handleWithoutPark(p, consumer, s.topic, handler, counting(&inside)))
			} else {
				require.NoError(t, handleWithoutPark(p, consumer, s.topic, handler))
			}
			s.start(p)
			bad := event.New("bad", []byte("{}"), event.WithID("bad"))
			good := orderEvent("7", 1)
			s.produce(copyOf(bad, s.topic, 0), copyOf(good, s.topic, 0))

			s.awaitCommitted(consumer, s.topic)
			s.awaitEffects(consumer, good.UUID)
			require.Equal(t, 4, attempts.of("bad"))
			if own {
				require.Equal(t, 4, inside.of("bad"))
				require.Equal(t, 1, outside.of("bad"))
			}
			dead := s.dead(consumer)
			require.Len(t, dead, 1)
			require.Equal(t, 4, dead[0].Attempts)
			require.Equal(t, inbox.ClassTransient, dead[0].ErrorClass)
			require.Equal(t, []string{s.topic + ".dlq"}, s.column("select topic from millrace.outbox"))
		})
	}
}

func counting(c *counter) message.HandlerMiddleware {
	return func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			c.add(msg.UUID)
			return h(msg)
		}
	}
}

func write(m map[string]int) { m["x"] = 1 }

func TestPanicsEndAsDeadLettersWithAStack(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 2)
	consumer := s.name("projection")
	endings := map[string]func(){
		"error":   func() { panic(errors.New("panicked with an error")) },
		"string":  func() { panic("panicked with a string") },
		"nil map": func() { write(nil) },
		"Goexit":  runtime.Goexit,
	}
	var attempts counter
	p := s.pipeline(pipeline.Config{ConsumeOnly: true})
	require.NoError(t, handleWithoutPark(p, consumer, s.topic, func(msg *message.Message) error {
		attempts.add(msg.UUID)
		if err := effect(msg.Context(), consumer, msg); err != nil {
			return err
		}
		if end, ok := endings[msg.UUID]; ok {
			end()
		}
		return nil
	}))
	s.start(p)
	var records []*kgo.Record
	for id := range endings {
		records = append(records, copyOf(event.New("bad", nil, event.WithID(id), event.PartitionKey(id)), s.topic, 0))
	}
	messages, ids := orderEvents(20)
	for i, msg := range messages {
		records = append(records, copyOf(msg, s.topic, int32(i%2)))
	}
	s.produce(records...)
	s.awaitCommitted(consumer, s.topic)
	s.awaitEffects(consumer, ids...)
	dead := s.dead(consumer)
	require.Len(t, dead, len(endings))
	for _, d := range dead {
		require.Contains(t, endings, d.EventID)
		require.Equal(t, 4, attempts.of(d.EventID))
		require.Equal(t, inbox.ClassPanic, d.ErrorClass)
		require.Contains(t, d.Stack, "failing_handlers_test.go")
	}
}

// A handler's error text is larger than a record and has control bytes, and its event is near the broker's size limit. The event
// becomes one dead letter with its whole payload, in the inbox and on the topic. The partition continues.
func TestHostileErrorTextHoldsUpNoDeadLetter(t *testing.T) {
	t.Parallel()
	const brokerLimit = 1_048_588
	s := newSystem(t, 1)
	consumer := s.name("projection")
	s.createTopic(s.topic+".dlq", 1)
	text := strings.Repeat("goroutine 1\x00\xff\xfe\n\t", 2<<20/16)
	p := s.pipeline(pipeline.Config{})
	require.NoError(t, handleWithoutPark(p, consumer, s.topic, func(msg *message.Message) error {
		if msg.UUID == "big" {
			return errors.New(text)
		}
		return effect(msg.Context(), consumer, msg)
	}))
	s.start(p)

	client := testkit.ClientOn(t, s.brokers, kgo.ProducerBatchMaxBytes(brokerLimit), kgo.ProducerBatchCompression(kgo.NoCompression()))
	payload := []byte(strings.Repeat("x", brokerLimit-1024-100)) // and what a batch and the headers take
	big := copyOf(event.New("order.paid", payload, event.WithID("big"), event.PartitionKey("4711")), s.topic, 0)
	require.NoError(t, client.ProduceSync(context.Background(), big, copyOf(orderEvent("7", 1), s.topic, 0)).FirstErr())
	s.awaitCommitted(consumer, s.topic)
	s.awaitEffects(consumer, "7-v1")
	s.awaitSent()

	dead := s.dead(consumer)
	require.Len(t, dead, 1)
	require.Equal(t, payload, dead[0].Payload)
	onTopic := testkit.ReadTopic(t, s.topic+".dlq")
	require.Len(t, onTopic, 1)
	require.Equal(t, payload, onTopic[0].Value)
	for _, kept := range []string{dead[0].LastError, headerOf(onTopic[0], middleware.ReasonPoisonedKey)} {
		require.LessOrEqual(t, len(kept), 4<<10)
		require.True(t, utf8.ValidString(kept))
		require.False(t, strings.ContainsFunc(kept, unicode.IsControl))
		require.Contains(t, kept, `goroutine 1\x00\xff\xfe\n\t`)
	}
}

// call records the input of one handler call.
type call struct {
	delivery event.Delivery
	metadata message.Metadata
	payload  string
}

// patient is a handler that fails until it is mended and remembers its calls.
type patient struct {
	consumer string
	mutex    sync.Mutex
	mended   bool
	calls    []call
}

func (h *patient) handle(ctx context.Context, _ *sql.Tx, msg *message.Message) error {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	d, _ := event.DeliveryFromContext(ctx)
	d.Timestamp = d.Timestamp.UTC()
	h.calls = append(h.calls, call{d, maps.Clone(msg.Metadata), string(msg.Payload)})
	if !h.mended {
		return errFailed
	}
	return effect(ctx, h.consumer, msg)
}

func (h *patient) mend() {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	h.mended = true
}

// One event dies in two handlers: two dead letters, and the replay of one runs that one.
func TestTheSameEventDiesOncePerConsumer(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 1)
	first, second := &patient{consumer: s.name("first")}, &patient{consumer: s.name("second")}
	p := s.pipeline(pipeline.Config{Retry: noRetries})
	for _, h := range []*patient{first, second} {
		require.NoError(t, handleWithoutPark(p, h.consumer, s.topic, handlers.Raw(h.handle)))
	}
	s.start(p)
	s.publish(s.topic, event.New("order.paid", nil, event.WithID("E")))
	s.awaitInbox(first.consumer, "dead", 1)
	s.awaitInbox(second.consumer, "dead", 1)
	require.Equal(t, 2, s.count("select count(*) from millrace.outbox where topic = $1", s.topic+".dlq"))

	first.mend()
	second.mend()
	s.replay(first.consumer, "E")
	s.awaitEffects(first.consumer, "E")
	require.Len(t, first.calls, 2)
	require.Len(t, second.calls, 1)
	require.Len(t, s.dead(second.consumer), 1)
}
