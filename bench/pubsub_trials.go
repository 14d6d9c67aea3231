package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/measure"
)

const (
	chainHandlers, chainPartitions = 3, 3
	quietRate, busyRate            = 20, 200 // events a second that enter the chain
)

// timeCalls measures Publish for messages without a key. No relay runs, so all requests are those of the calls.
func timeCalls(ctx context.Context, t *queueTurn, ps pubSub) (measured []namedFigure, err error) {
	content := payload(0, 1)
	for _, way := range []struct {
		name              string
		callers, messages int
	}{{"one caller", 1, 1}, {"16 callers", 16, 1}, {"lists of 100", 1, 100}} {
		call := func() error {
			messages := make([]*message.Message, way.messages)
			for i := range messages {
				messages[i] = message.NewMessage(watermill.NewUUID(), content)
			}
			return ps.Publish(t.topic, messages...)
		}
		if _, err := repeat(ctx, way.callers, call, func(calls int) bool { return calls*way.messages < t.options.events }); err != nil {
			return nil, err
		}
		t.distance.requests.Store(0)
		began := time.Now()
		calls, err := repeat(ctx, way.callers, call, func(calls int) bool { return calls == 0 || time.Since(began) < t.options.duration })
		if err != nil {
			return nil, err
		}
		measured = append(measured, namedFigure{way.name + ", events/s", float64(calls*way.messages) / time.Since(began).Seconds()})
		if way.callers*way.messages == 1 && t.options.rtt > 0 {
			measured = append(measured, namedFigure{way.name + ", round trips", float64(t.distance.requests.Load()) / float64(calls)})
		}
	}
	return measured, nil
}

// repeat makes calls from several goroutines while more is true, and returns their number.
func repeat(ctx context.Context, callers int, call func() error, more func(calls int) bool) (int, error) {
	var calls atomic.Int64
	group, ctx := errgroup.WithContext(ctx)
	for range callers {
		group.Go(func() error {
			for ; ctx.Err() == nil && more(int(calls.Load())); calls.Add(1) {
				if err := call(); err != nil {
					return err
				}
			}
			return ctx.Err()
		})
	}
	err := group.Wait()
	return int(calls.Load()), err
}

// timeChain measures the way from a Publish to the last of several handlers, each of which publishes for the next.
func timeChain(ctx context.Context, t *queueTurn, ps pubSub) (measured []namedFigure, err error) {
	c := &chain{turn: t, publisher: ps, began: map[string]time.Time{}}
	router := message.NewDefaultRouter(watermill.NewSlogLogger(t.errorLog()))
	for place := range chainHandlers {
		topic := c.topic(place)
		if err := createTopics(ctx, t.admin, chainPartitions, topic); err != nil {
			return nil, err
		}
		subscriber, err := ps.subscriber(topic)
		if err != nil {
			return nil, err
		}
		router.AddConsumerHandler(topic, topic, subscriber, func(msg *message.Message) error {
			return c.pass(place+1, msg.Metadata[event.PartitionKeyKey], msg.Payload)
		})
	}
	t.write, t.run = c.enter, router.Run
	if ps.relay != nil {
		t.run = together(ps.relay, router.Run)
	}
	t.gaps = rand.New(rand.NewPCG(1, 2)) // the same for each contender
	err = t.whileRunning(ctx, func(ctx context.Context) (err error) {
		measured, err = c.measure(ctx)
		return err
	})
	if err == nil && len(c.took) > t.written {
		err = fmt.Errorf("%d events arrived, but %d were published", len(c.took), t.written)
	}
	return measured, err
}

type chain struct {
	turn      *queueTurn
	publisher message.Publisher

	mu    sync.Mutex
	began map[string]time.Time // by the key of each event that is on its way
	took  []time.Duration      // in the order of arrival
}

func (c *chain) topic(place int) string { return fmt.Sprintf("%s.%d", c.turn.topic, place) }

func (c *chain) measure(ctx context.Context) (measured []namedFigure, err error) {
	t := c.turn
	t.options.rate = busyRate
	if err := t.flow(ctx, t.options.events); err != nil { // a consumer's first events cost more
		return nil, err
	}
	for _, t.options.rate = range []int{quietRate, busyRate} {
		cpu, err := t.cost(ctx, t.options.duration)
		if err != nil {
			return nil, err
		}
		c.mu.Lock()
		median := measure.Median(c.took[t.written-int(t.options.duration/t.options.flowInterval()):])
		c.mu.Unlock()
		measured = append(measured,
			namedFigure{fmt.Sprintf("%d/s, p50 in ms", t.options.rate), median / float64(time.Millisecond)},
			namedFigure{fmt.Sprintf("%d/s, PostgreSQL's µs for each handler", t.options.rate), cpu / chainHandlers})
	}
	return measured, nil
}

func (c *chain) enter(_ context.Context, numbers []int) error {
	key := eventID(numbers[0])
	c.mu.Lock()
	c.began[key] = time.Now()
	c.mu.Unlock()
	return c.pass(0, key, payload(numbers[0], 1))
}

// pass publishes for the handler at that place. After the last handler, it records the arrival instead.
func (c *chain) pass(place int, key string, content []byte) error {
	if place < chainHandlers {
		msg := message.NewMessage(watermill.NewUUID(), content)
		msg.Metadata.Set(event.PartitionKeyKey, key)
		return c.publisher.Publish(c.topic(place), msg)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	began, first := c.began[key]
	c.took = append(c.took, time.Since(began))
	if first {
		delete(c.began, key)
		c.turn.took(1)
	}
	return nil
}
