package admin_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/admin/inspection"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/internal/transport/records"
)

func TestAReaderGetsWhatAConsumerGets(t *testing.T) {
	t.Parallel()
	brokers, topic := testkit.Kafka(t), testkit.Topic(t, 1)
	begin := func(value string) func(kgo.TransactionEndTry) {
		return testkit.BeginKafka(t, brokers, &kgo.Record{Topic: topic, Value: []byte(value)})
	}
	reader := records.Reader{Options: []kgo.Opt{kgo.SeedBrokers(brokers...)}, Patience: time.Minute}
	read := func() (values []string) {
		spans, refused, err := inspection.Spans(t.Context(), reader.Options, []string{topic}, time.Time{}, time.Time{})
		require.NoError(t, err)
		require.Empty(t, refused)
		require.NoError(t, reader.Read(t.Context(), spans, func(r *kgo.Record) error {
			values = append(values, string(r.Value))
			return nil
		}))
		return values
	}
	begin("committed")(kgo.TryCommit)
	begin("aborted")(kgo.TryAbort)
	testkit.Produce(t, &kgo.Record{Topic: topic, Value: []byte("plain")})
	// The last record before the stable offset is aborted, and its marker lies behind that offset.
	endFirst, endSecond := begin("aborted late"), begin("open")
	endFirst(kgo.TryAbort)
	require.Equal(t, []string{"committed", "plain"}, read())

	impatient := records.Reader{Options: reader.Options, Patience: time.Millisecond}
	require.ErrorIs(t, impatient.Read(t.Context(), map[records.Partition]records.Span{{Topic: topic}: {First: 5, Below: 7}}, nil), context.DeadlineExceeded)

	endSecond(kgo.TryCommit)
	require.Equal(t, []string{"committed", "plain", "open"}, read())
}
