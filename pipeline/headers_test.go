package pipeline_test

import (
	"errors"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

func TestADeadLetterKeepsEveryHeader(t *testing.T) {
	t.Parallel()
	db, topic := testkit.Migrated(t), testkit.Topic(t, 1)
	dead := make(chan string, 2)
	p := newPipeline(t, db, pipeline.Config{
		ConsumeOnly: true, OnDisposed: func(_ string, msg *message.Message, _ inbox.Disposition) { dead <- msg.Metadata[event.IDKey] },
	})
	require.NoError(t, p.Handle(topic, topic, func(msg *message.Message) error {
		return event.Permanent(errors.New("saw " + msg.Metadata["hop"] + msg.Metadata[header.OtherHeadersKey]))
	}))
	started(t.Context(), t, p)
	store, err := inbox.NewStore(db, inbox.Config{})
	require.NoError(t, err)
	die := func(want string, namesAndValues ...string) inbox.DeadLetter {
		record := &kgo.Record{Topic: topic}
		for i := 0; i < len(namesAndValues); i += 2 {
			record.Headers = append(record.Headers, kgo.RecordHeader{Key: namesAndValues[i], Value: []byte(namesAndValues[i+1])})
		}
		testkit.Produce(t, record)
		d, err := store.Show(t.Context(), topic, next(t, dead))
		require.NoError(t, err)
		require.JSONEq(t, want, d.Headers[header.OtherHeadersKey])
		require.JSONEq(t, want, testkit.Scan[string](t, db, "select metadata ->> 'other_headers' from millrace.outbox order by position desc limit 1"))
		return d
	}
	d := die(`[{"name": "hop", "value": "a"}, {"name": "hop", "value": {"base64": "/w=="}}]`, "hop", "a", "hop", "\xff", "event_id", "e-1", "hop", "c")
	require.Equal(t, "c", d.Headers["hop"])
	require.Equal(t, "saw c", d.LastError)
	d = die(`[{"name": "event_id", "value": "a\nb"}, {"name": "sum", "value": {"base64": "/w=="}}]`, "event_id", "a\nb", "sum", "\xff")
	require.Equal(t, inbox.ClassUndecodable, d.ErrorClass)
}
