package unchanged_test

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/IBM/sarama"
	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/erasure"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// flip encrypts and decrypts in place. It makes binary bytes of any ASCII text.
func flip(b []byte) []byte {
	for i := range b {
		b[i] ^= 0x80
	}
	return b
}

// decrypter is an Unmarshaler that decrypts the value and the header "owner" in place.
type decrypter struct{ away atomic.Bool }

func (d *decrypter) Unmarshal(record *sarama.ConsumerMessage) (*message.Message, error) {
	if d.away.Load() {
		return nil, errAway
	}
	flip(record.Value)
	for _, header := range record.Headers {
		if string(header.Key) == "owner" {
			flip(header.Value)
		}
	}
	return wkafka.DefaultMarshaler{}.Unmarshal(record)
}

// sealedService reads encrypted records, and writes dead-letter records.
type sealedService struct {
	*service
	decrypter
	verdict atomic.Pointer[error] // of the handler
}

var (
	errRefused     = event.Permanent(errors.New("refused"))
	encryptedOwner = string(flip([]byte("secret owner")))
	encryptedValue = string(flip([]byte("secret value")))
)

func newSealedService(t *testing.T, verdict error) *sealedService {
	t.Helper()
	s := &sealedService{service: newService(t, "kafka")}
	s.config.Subscriber.Unmarshaler = &s.decrypter
	s.config.NoDeadLetterRecords, s.config.DeadLetterTopic = false, testkit.Topic(t, 1)
	s.verdict.Store(&verdict)
	testkit.Produce(t, record(s.topic, "uuid", encryptedValue, event.IDKey, "1", "owner", encryptedOwner))
	return s
}

func (s *sealedService) handler(msg *message.Message) error {
	assert.Equal(s.t, []string{"uuid", "secret value", "secret owner"}, []string{msg.UUID, string(msg.Payload), msg.Metadata["owner"]})
	assert.NotContains(s.t, msg.Metadata, "millrace_source")
	return *s.verdict.Load()
}

// deadLetterRecord returns the record of the n-th failure, and checks that it has no clear text.
func (s *sealedService) deadLetterRecord(n int) (r *kgo.Record, headers map[string]string) {
	s.t.Helper()
	var records []*kgo.Record
	s.eventually("the record is sent", func() bool {
		records = testkit.ReadTopic(s.t, s.config.DeadLetterTopic)
		return len(records) >= n
	})
	r, headers = records[n-1], map[string]string{}
	for _, header := range r.Headers {
		headers[header.Key] = string(header.Value)
	}
	require.NotContains(testkit.Promise(s.t), fmt.Sprint(string(r.Value), headers), "secret")
	return r, headers
}

func (s *sealedService) putBack(r *kgo.Record) {
	testkit.Produce(s.t, &kgo.Record{Topic: s.topic, Key: r.Key, Value: r.Value, Headers: slices.Clone(r.Headers)})
}

func TestADeadLetterRecordHasTheBytesFromBeforeTheUnmarshaler(t *testing.T) {
	t.Parallel()
	for _, way := range []string{"at once", "after parking", "decoded late"} {
		t.Run(way, func(t *testing.T) {
			t.Parallel()
			s, failures := newSealedService(t, errRefused), 1
			s.away.Store(way == "decoded late")
			if way == "after parking" {
				s.verdict.Store(&errNotYet)
			}
			transactionalMode(s.service, quickPark(), s.handler)
			switch way {
			case "after parking":
				s.awaitRows("parked", 1)
				s.verdict.Store(&errRefused)
			case "decoded late":
				s.awaitRows("dead", 1)
				s.away.Store(false)
				s.replayAll()
				failures++
			}
			for _, verdict := range []error{errRefused, nil} { // the record of a record that was put back is as good as the first
				r, headers := s.deadLetterRecord(failures)
				require.Equal(t, []string{encryptedValue, encryptedOwner, "1"}, []string{string(r.Value), headers["owner"], headers[event.OriginalIDKey]})
				s.verdict.Store(&verdict)
				s.putBack(r)
				failures++
			}
			s.awaitRows("dead", 0)
		})
	}
}

func TestADeadLetterRecordSaysWhyItLacksTheOriginalBytes(t *testing.T) {
	t.Parallel()
	s := newSealedService(t, errNotYet)
	transactionalMode(s.service, quickPark(), s.handler)
	s.awaitRows("parked", 1)
	testkit.Exec(t, s.db, "update millrace.inbox set headers = headers - 'millrace_source'") // as 0.14.0 parks it
	runs := len(s.seen())
	s.eventually("a later claim has the event", func() bool { return len(s.seen()) > runs+4 })
	s.verdict.Store(&errRefused)
	r, headers := s.deadLetterRecord(1)
	require.Equal(t, []byte{}, r.Value)
	require.Contains(t, headers["millrace_withheld"], "dlq replay")

	s.verdict.Store(new(error))
	s.putBack(r)
	s.deadLetterRecord(2) // the handler has not got the empty payload
	require.Equal(t, []int{1, 0}, s.replayAll())
}

func TestErasureRemovesTheBytesFromBeforeTheUnmarshaler(t *testing.T) {
	t.Parallel()
	s := newSealedService(t, errRefused)
	transactionalMode(s.service, quickPark(), s.handler)
	s.deadLetterRecord(1)
	shown, err := s.store.Show(t.Context(), s.name, "1")
	require.NoError(t, err)
	require.NotContains(t, shown.Headers, "millrace_source")
	const holders = `select (select count(*) from millrace.inbox where headers -> 'millrace_source' is not null)
		+ (select count(*) from millrace.outbox where payload is not null or metadata -> 'owner' is not null)`
	require.Equal(t, 2, testkit.Scan[int](t, s.db, holders))
	_, err = erasure.Erase(t.Context(), s.db, erasure.Request{EventIDs: []string{"1"}, Discard: true}, operator)
	require.NoError(t, err)
	require.Zero(t, testkit.Scan[int](t, s.db, holders))
}
