package carriers

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
)

func TestFollowingATopicSkipsNoRecordThatComesDuringTheSearch(t *testing.T) {
	t.Parallel()
	late := &kgo.Record{Topic: "t", Headers: []kgo.RecordHeader{{Key: event.IDKey, Value: []byte("late")}}}
	read := newTopics(kafka.Connection{Brokers: testkit.Latecomer(t, late)}, nil)
	defer read.close()
	require.NoError(t, read.start(t.Context(), "t", time.Now().Add(-time.Minute)))
	require.Eventually(t, func() bool { return len(read.poll(t.Context())) == 1 }, 30*time.Second, time.Millisecond)
}
