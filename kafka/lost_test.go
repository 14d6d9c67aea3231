package kafka_test

import (
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
)

// losses records the calls of OnLost.
type losses struct {
	mu  sync.Mutex
	all []kafka.Lost
}

func (l *losses) add(lost kafka.Lost) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.all = append(l.all, lost)
}

func (l *losses) get() []kafka.Lost {
	l.mu.Lock()
	defer l.mu.Unlock()
	return append([]kafka.Lost(nil), l.all...)
}

// deleteBefore removes the records before the offset in partition 0.
func deleteBefore(t *testing.T, topic string, offset int64) {
	t.Helper()
	before := kadm.Offsets{}
	before.AddOffset(topic, 0, offset, -1)
	deleted, err := admin(t, shared).DeleteRecords(t.Context(), before)
	require.NoError(t, err)
	require.NoError(t, deleted.Error())
}

func TestRecordsDeletedWhileTheGroupWasAwayAreReported(t *testing.T) {
	t.Parallel()
	topic, name := newTopic(t, shared, 1, nil), group()
	publish(t, topic, keyed("k", 0, 2)...)
	var lost losses
	config := kafka.SubscriberConfig{ConsumerGroup: name, OnLost: lost.add}
	s := subscriber(t, shared, config)
	require.Equal(t, numbers(0, 2), bodies(t, subscribe(t, s, topic), 2))
	require.NoError(t, s.Close())
	require.Empty(t, lost.get())

	publish(t, topic, keyed("k", 2, 8)...)
	deleteBefore(t, topic, 10) // all of it: nothing will be fetched that tells
	logger := watermill.NewCaptureLogger()
	config.Connection, config.CloseTimeout = shared, 5*time.Second
	s, err := kafka.NewSubscriber(config, logger)
	closed(t, s, err)
	messages := subscribe(t, s, topic)
	expected := []kafka.Lost{{Topic: topic, Partition: 0, From: 2, To: 10}}
	testkit.Eventually(t, func() bool { return len(lost.get()) > 0 }, 30*time.Second, 10*time.Millisecond)
	require.Equal(t, expected, lost.get())
	require.EqualValues(t, 8, expected[0].To-expected[0].From)
	require.Len(t, logger.Captured()[watermill.ErrorLogLevel], 1)
	require.ErrorContains(t, logger.Captured()[watermill.ErrorLogLevel][0].Err, "offsets 2 to 9 were deleted")
	publish(t, topic, keyed("k", 10, 1)...)
	require.Equal(t, numbers(10, 1), bodies(t, messages, 1))
	require.NoError(t, s.Close())

	s = subscriber(t, shared, config)
	messages = subscribe(t, s, topic)
	publish(t, topic, keyed("k", 11, 1)...)
	require.Equal(t, numbers(11, 1), bodies(t, messages, 1))
	require.Equal(t, expected, lost.get(), "once is enough")
}

// A gap from compaction is not a loss by retention.
func TestGapsAreNoLossByThemselves(t *testing.T) {
	t.Parallel()
	topic := newTopic(t, shared, 1, nil)
	publish(t, topic, keyed("k", 0, 5)...)
	deleteBefore(t, topic, 2)
	var lost losses
	s := subscriber(t, shared, kafka.SubscriberConfig{ConsumerGroup: group(), OnLost: lost.add})
	require.Equal(t, numbers(2, 3), bodies(t, subscribe(t, s, topic), 3))
	require.Empty(t, lost.get(), "a new group has read nothing yet")
	explicit := subscriber(t, shared, kafka.SubscriberConfig{OnLost: lost.add, StartOffsets: map[int32]int64{0: 1}})
	require.Equal(t, numbers(2, 3), bodies(t, subscribe(t, explicit, topic), 3))
	require.Equal(t, []kafka.Lost{{Topic: topic, Partition: 0, From: 1, To: 2}}, lost.get(), "an offset that was asked for")
}

func TestANewGroupNamesTheRecordsThatWereDeletedBeforeItBegan(t *testing.T) {
	t.Parallel()
	topic := newTopic(t, shared, 1, nil)
	publish(t, topic, keyed("k", 0, 5)...)
	deleteBefore(t, topic, 2)
	log := &testkit.Log{}
	s, err := kafka.NewSubscriber(kafka.SubscriberConfig{Connection: shared, ConsumerGroup: group()}, log)
	closed(t, s, err)
	require.Equal(t, numbers(2, 3), bodies(t, subscribe(t, s, topic), 3))
	require.NotEmpty(t, log.Errors(""))
	require.Contains(t, log.Errors("")[0], "partition 0: offsets 0 to 1 were deleted")
}
