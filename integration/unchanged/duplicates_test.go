package unchanged_test

import (
	"errors"
	"strings"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	wmiddleware "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

func TestOnlyACertainDuplicateIsDropped(t *testing.T) {
	t.Parallel()
	testkit.AsInReadme(t)
	s := newService(t, "kafka")
	withID := func(id, payload string, more ...string) *kgo.Record {
		return record(s.topic, "uuid", payload, append(more, event.IDKey, id)...)
	}
	var records []*kgo.Record
	var want []string
	for _, r := range []struct {
		*kgo.Record
		handled bool
	}{
		{withID("1", "first"), true},
		{withID("1", "first"), false},
		{withID("1", "same id"), true},
		{withID("1", "same id"), false},
		{withID("1", "first", wmiddleware.PoisonedTopicKey, s.topic), true}, // put back from the poison topic
		{withID("1", "first", wmiddleware.PoisonedTopicKey, s.topic), true},
		{withID("2", "poison", wmiddleware.PoisonedTopicKey, "work"), true}, // poisoned twice
		{withID("2", "poison", wmiddleware.PoisonedTopicKey, "work"), true},
		{record(s.topic, "account", "locked"), true},
		{record(s.topic, "account", "open"), true},
		{record(s.topic, "account", "locked"), true},
		{withID("derived:0123", "copied metadata"), true},
		{withID("derived:0123", "copied metadata"), true},
		{withID("\x00\x01", "binary id"), true},
		{withID(strings.Repeat("x", 300), "long id"), true},
		{withID("last", "last"), true},
	} {
		if records = append(records, r.Record); r.handled {
			want = append(want, string(r.Value))
		}
	}
	testkit.Produce(t, records...)
	r := s.start(handlers.ConsumerConfig{}, nil)
	s.awaitRows("done", len(want))
	require.Equal(testkit.Promise(t), want, s.seen())
	r.stop()
	require.Empty(t, s.errors())
	report, err := s.ledger().Run(t.Context())
	require.NoError(t, err)
	require.True(t, report.Balanced, "%+v", report.Anomalies)

	testkit.Commit(t, s.name, s.topic, 0) // each record is a duplicate of itself
	testkit.Produce(t, withID("later", "later"))
	s.start(handlers.ConsumerConfig{}, nil)
	s.awaitRows("done", len(want)+1)
	require.Equal(testkit.Promise(t), append(want, "later"), s.seen())
}

func TestAdjacentDuplicatesInABacklogAreDropped(t *testing.T) {
	t.Parallel()
	s := newService(t, "kafka")
	want := series("a", 0, 300)
	var records []*kgo.Record
	for n, id := range want {
		records = append(records, record(s.topic, id, id, event.IDKey, id))
		if earlier := want[max(n-n%7, 0)]; n%5 == 0 {
			records = append(records, record(s.topic, earlier, earlier, event.IDKey, earlier))
		}
	}
	testkit.Produce(t, records...)
	s.start(handlers.ConsumerConfig{}, nil)
	s.awaitRows("done", len(want))
	require.Equal(testkit.Promise(t), want, s.seen())
}

func TestACopyFromDebeziumIsDropped(t *testing.T) {
	t.Parallel()
	s := newService(t, "kafka")
	for _, id := range []string{"17", "17", "18"} {
		testkit.Produce(t, &kgo.Record{Topic: s.topic, Value: []byte(id), Headers: []kgo.RecordHeader{{Key: "id", Value: []byte(id)}}})
	}
	s.start(handlers.ConsumerConfig{DebeziumRouter: true}, nil)
	s.eventually("the last record runs", func() bool { return s.runsOf("18") > 0 })
	require.Equal(testkit.Promise(t), []string{"17", "18"}, s.seen())
}

// Both handlers have asked the inbox before either event has a row.
func TestOneIDOnTwoTopicsAtTheSameTime(t *testing.T) {
	t.Parallel()
	for name, fails := range map[string]bool{"both succeed": false, "one is parked": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, sms := newService(t, "kafka"), testkit.Topic(t, 1)
			own := handlers.ConsumerConfig{Park: &middleware.Park{MaxRounds: 3, MinDelay: tick}, Retry: &middleware.Retry{MaxRetries: middleware.NoRetries}}
			holdMail, mailRuns, releaseMail := holdAt(t, "text")
			holdSMS, smsRuns, releaseSMS := holdAt(t, "text")
			var once sync.Once
			r := s.replica()
			s.handle(r, s.topic, own, holdMail)
			s.handle(r, sms, own, func(msg *message.Message) error {
				err := holdSMS(msg)
				if fails {
					once.Do(func() { err = errors.New("not yet") })
				}
				return err
			})
			s.run(r)
			testkit.Produce(t, record(s.topic, "1", "text", event.IDKey, "1"), record(sms, "1", "text", event.IDKey, "1"))
			await(t, mailRuns, "the mail's handler runs")
			await(t, smsRuns, "the other handler runs")
			releaseMail()
			s.awaitRows("done", 1)
			releaseSMS()
			s.awaitRows("done", 2)
			require.Len(testkit.Promise(t), s.seen(), map[bool]int{false: 2, true: 3}[fails])
		})
	}
}
