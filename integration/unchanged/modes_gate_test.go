//go:build gate

package unchanged_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestWatermillKafkasContextFunctionsAnswerForNewAndParkedEvents(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		start        mode
		broker, want string
	}{
		"at-least-once mode": {atLeastOnce, "kafka", "b 0 true 1 true"},
		"transactional mode": {transactionalMode, "kafka", "b 0 true 1 true"},
		"PostgreSQL alone":   {atLeastOnce, "postgres", "b 0 false 0 false"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, places, times := newService(t, c.broker), make(chan string, 2), make(chan time.Time, 2)
			c.start(s, quickPark(), func(msg *message.Message) error {
				if msg.UUID == "b-0" {
					return nil
				}
				ctx := msg.Context()
				key, _ := wkafka.MessageKeyFromCtx(ctx)
				partition, hasPartition := wkafka.MessagePartitionFromCtx(ctx)
				offset, hasOffset := wkafka.MessagePartitionOffsetFromCtx(ctx)
				at, _ := wkafka.MessageTimestampFromCtx(ctx)
				places <- fmt.Sprintf("%s %d %t %d %t", key, partition, hasPartition, offset, hasOffset)
				times <- at
				if _, parked := inbox.ReplayedFromContext(ctx); parked {
					return nil
				}
				return event.RetryAfter(errNotYet, tick)
			})
			s.write("b-0", "b-1")
			for range 2 {
				require.Equal(t, c.want, testkit.Receive(t, places))
				require.WithinDuration(t, time.Now(), testkit.Receive(t, times), time.Hour)
			}
		})
	}
}

func TestAllPartitionsRunAtOnceOnlyWithoutATransactionAndALimit(t *testing.T) {
	t.Parallel()
	const partitions = 20
	for name, c := range map[string]struct {
		start             mode
		parallelism, want int
	}{"at-least-once mode": {atLeastOnce, 0, partitions}, "a limit": {atLeastOnce, 1, 1}, "transactional mode": {transactionalMode, 0, 16}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newService(t, "kafka")
			s.topic, s.config.Subscriber.Parallelism = testkit.Topic(t, partitions), c.parallelism
			var records []*kgo.Record
			for n := range int32(partitions + 1) { // the last one waits behind the first
				records = append(records, &kgo.Record{Topic: s.topic, Partition: n % partitions})
			}
			producer := testkit.Client(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
			require.NoError(t, producer.ProduceSync(t.Context(), records...).FirstErr())
			held, release := context.WithCancel(t.Context())
			defer release()
			c.start(s, handlers.ConsumerConfig{}, func(*message.Message) error {
				<-held.Done()
				return nil
			})
			s.eventually("the handlers run", func() bool { return len(s.seen()) >= c.want })
			testkit.Never(t, func() bool { return len(s.seen()) > c.want }, 10*tick, tick)
			release()
			s.awaitRows("done", len(records))
		})
	}
}
