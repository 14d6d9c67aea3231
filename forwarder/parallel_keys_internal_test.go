package forwarder

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
)

var errRefusal = errors.New("the broker refuses")

// stepped is a publisher in a synctest bubble. Each call waits for the test's answer.
type stepped struct {
	t    *testing.T
	open sync.Map // by event_id, the channel for the answer
}

func (s *stepped) Publish(_ string, msgs ...*message.Message) error {
	answer := make(chan error)
	s.open.Store(msgs[0].UUID, answer)
	select {
	case err := <-answer:
		return err
	case <-s.t.Context().Done():
		return errRefusal
	}
}

func (*stepped) Close() error { return nil }

// has asserts which events are with the publisher once the relay can start no more.
func (s *stepped) has(want ...string) {
	s.t.Helper()
	synctest.Wait()
	var open []any
	for id := range s.open.Range {
		open = append(open, id)
	}
	require.ElementsMatch(s.t, want, open)
}

func (s *stepped) answers(id string, err error) *stepped {
	answer, _ := s.open.LoadAndDelete(id)
	answer.(chan error) <- err
	return s
}

// stepThrough gives steps a function that starts to send a batch of these events. An event's key is its id without the version, 1 to 3.
// "-" is no key, and "_" is the empty one. An event whose id ends with "!" cannot be decoded.
func stepThrough(t *testing.T, parallelism int, ids string, steps func(send func() *stepped)) {
	t.Helper()
	db := testkit.Migrated(t)
	testkit.Exec(t, db, "alter table millrace.outbox alter shard drop expression, disable trigger check_event")
	// The first read takes 16 events of each shard, in their order.
	testkit.Exec(t, db, `insert into millrace.outbox (shard, event_id, topic, partition_key, metadata)
		select (n - 1) / 16, id, 'orders', nullif(trim(rtrim(id, '123!'), '_'), '-'),
		       case when id like '%!' then '{"a": 1}' when left(id, 1) = '_' then '{"partition_key": ""}' else '{}' end::jsonb
		  from unnest(string_to_array($1, ' ')) with ordinality e (id, n)`, ids)
	source, err := outbox.NewBatchSubscriber(db, outbox.SubscriberConfig{}, nil)
	require.NoError(t, err)
	batchMsgs := make(chan *message.Message, 1)
	var running sync.WaitGroup
	running.Go(func() {
		_, _ = source.RunOnce(t.Context(), 10_000, func(batchMsg *message.Message) error { // it ends with the test
			batchMsgs <- batchMsg
			<-t.Context().Done()
			return nil
		})
	})
	t.Cleanup(func() {
		running.Wait()
		require.NoError(t, source.Close())
	})
	b, err := source.Resolve(testkit.Receive(t, batchMsgs))
	require.NoError(t, err)
	require.Len(t, strings.Fields(ids), b.Len())
	synctest.Test(t, func(t *testing.T) {
		wire := &stepped{t: t}
		p := newBatchPublisher(source, wire, nil)
		p.parallelism, p.logger = parallelism, watermill.NopLogger{}
		steps(func() *stepped {
			go p.forwardEach(b)
			return wire
		})
	})
}

func TestEachKeyOfALargeBatchSendsOneEventAtATime(t *testing.T) {
	t.Parallel()
	const keys = 250
	id := func(key, version int) string { return fmt.Sprint(key, "v", version) }
	var ids []string
	for key := range keys {
		ids = append(ids, id(key, 1), id(key, 2))
	}
	stepThrough(t, 2, strings.Join(ids, " "), func(send func() *stepped) {
		wire := send()
		for key := range keys - 1 {
			for version := 1; version <= 2; version++ {
				wire.has(id(key, version), id(key+1, 1))
				wire.answers(id(key, version), nil)
			}
		}
	})
}

func TestAfterAParallelFailureOnlyEarlierEventsStart(t *testing.T) {
	t.Parallel()
	stepThrough(t, 3, "a1 a2 b1 a3 c1 d1", func(send func() *stepped) {
		wire := send()
		wire.has("a1", "b1", "c1")
		wire.answers("b1", errRefusal).has("a1", "c1")
		wire.answers("c1", errRefusal).has("a1")
		wire.answers("a1", nil).has("a2")
		wire.answers("a2", nil).has("b1")
		wire.answers("b1", nil).has("a3")
	})
}

func TestAWorkerWhoseSendFailedTakesNoFurtherKey(t *testing.T) {
	t.Parallel()
	stepThrough(t, 2, "a1 b1 c1 a2", func(send func() *stepped) {
		wire := send()
		wire.has("a1", "b1")
		wire.answers("a1", nil).has("a2", "b1")
		wire.answers("a2", errRefusal).has("b1")
	})
}

func TestTheFailureOfABatchWithOneKeyCountsAtOnce(t *testing.T) {
	t.Parallel()
	stepThrough(t, 2, "a1 a2", func(send func() *stepped) {
		wire := send()
		wire.has("a1")
		wire.answers("a1", errRefusal).has()
	})
}

func TestOnlyTheFirstTwoEventsAfterAFailedBatchAreSentAlone(t *testing.T) {
	t.Parallel()
	stepThrough(t, 2, "a1 b1 c1 d1", func(send func() *stepped) {
		wire := send()
		wire.has("a1", "b1")
		wire.answers("a1", errRefusal).answers("b1", errRefusal).has("a1")
		wire.answers("a1", errRefusal).has()

		send().has("a1")
		wire.answers("a1", nil).has("b1")
		wire.answers("b1", nil).has("c1", "d1")
		wire.answers("c1", nil).answers("d1", nil).has()

		send().has("a1", "b1")
	})
}

func TestTheEmptyKeyKeepsItsOrderAmongEventsWithoutAKey(t *testing.T) {
	t.Parallel()
	stepThrough(t, 3, "_1 -1 _2", func(send func() *stepped) {
		wire := send()
		wire.has("_1", "-1")
		wire.answers("-1", nil).has("_1")
		wire.answers("_1", nil).has("_2")
	})
}

func TestParallelSendsEndBeforeAnEventWhoseKeyIsUnknown(t *testing.T) {
	t.Parallel()
	stepThrough(t, 3, "a1 b1 c1! c2", func(send func() *stepped) { send().has("a1", "b1") })
}

func TestTheFallbackToSingleEventsIsLoggedOnceAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := watermill.NewCaptureLogger()
		p := &batchPublisher{logger: log}
		for range 3 {
			p.logFallback("orders", errRefusal)
			<-time.After(30 * time.Second)
		}
		require.Len(t, log.Captured()[watermill.InfoLogLevel], 2)
	})
}
