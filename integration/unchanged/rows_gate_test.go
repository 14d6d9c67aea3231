//go:build gate

package unchanged_test

import (
	"bytes"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

// asking counts the statements that ask for new events, as lib/pq sends them.
type asking struct {
	io.Writer
	count *atomic.Int32
}

func (a asking) Write(p []byte) (int, error) {
	a.count.Add(int32(bytes.Count(p, []byte("e(id, key_hash,"))))
	return a.Writer.Write(p)
}

func (s *service) countSelects() *atomic.Int32 {
	count := new(atomic.Int32)
	s.dsn = testkit.Listen(s.t, s.dsn, func(client net.Conn, address string) {
		defer client.Close()
		server, err := net.Dial("tcp", address)
		if err != nil {
			s.t.Error(err)
			return
		}
		var copying sync.WaitGroup
		copying.Go(func() { _, _ = io.Copy(client, server); client.Close() })
		_, _ = io.Copy(asking{server, count}, client)
		server.Close()
		copying.Wait()
	})
	return count
}

func TestABacklogSharesItsStatements(t *testing.T) {
	onBothBrokers(t, func(t *testing.T, s *service) {
		want := series("a", 0, 2000)
		s.backlog(want...)
		var hooked atomic.Int32
		s.config.OnApplied = func(_ string, msg *message.Message) {
			if n := int(hooked.Add(1)); msg.UUID != want[n-1] {
				t.Errorf("OnApplied %d is for %s", n, msg.UUID)
			} else if n%100 == 0 && !testkit.Scan[bool](t, s.db, "select exists (select from millrace.inbox where event_id = $1)", msg.UUID) {
				t.Errorf("OnApplied runs before the row of %s", msg.UUID)
			}
		}
		selects := s.countSelects()
		var running atomic.Int32
		s.start(handlers.ConsumerConfig{}, func(*message.Message) error {
			defer running.Add(-1)
			if running.Add(1) > 1 {
				t.Error("two handlers run at the same time")
			}
			return nil
		})
		s.eventually("all hooks have run", func() bool { return int(hooked.Load()) == len(want) })
		require.Equal(testkit.Promise(t), want, s.seen())
		require.Less(t, testkit.Scan[int](t, s.db, "select count(distinct xid) from millrace.inbox"), len(want)/2)
		require.Less(t, int(selects.Load()), len(want)/2)
		require.Positive(t, selects.Load())
		require.Empty(t, s.errors())
	})
}

func TestASlowHandlerDoesNotDelayTheRowsBeforeIt(t *testing.T) {
	onBothBrokers(t, func(t *testing.T, s *service) {
		s.backlog(series("a", 0, 210)...)
		handler, entered, release := holdAt(t, "a-200")
		s.start(handlers.ConsumerConfig{}, handler)
		await(t, entered, "the slow handler runs")
		s.awaitRows("done", 200)
		release()
		s.awaitRows("done", 210)
	})
}

func TestOnlyTheWriteIsRepeatedAndAtMostAHundredEventsLackTheirRows(t *testing.T) {
	onBothBrokers(t, func(t *testing.T, s *service) {
		want := series("a", 0, 1200)
		s.backlog(want...)
		allow := s.refuseRows("a-900")
		s.start(handlers.ConsumerConfig{}, nil)
		s.awaitError("its inbox row cannot be written")
		testkit.Never(t, func() bool { return len(s.seen()) > 1000 }, 500*time.Millisecond, tick, "over 100 events lack their rows")
		require.Equal(testkit.Promise(t), 900, s.rows("done"), "no row overtakes an earlier one")
		allow()
		s.awaitRows("done", len(want))
		require.Equal(testkit.Promise(t), want, s.seen())
	})
}

func TestAnOperatorsChangeReachesTheEventsThatWereAskedFor(t *testing.T) {
	onBothBrokers(t, func(t *testing.T, s *service) {
		s.backlog(series("a", 0, 300)...)
		hold, entered, release := holdAt(t, "a-200")
		holdReplay, replayRuns, releaseReplay := holdAt(t, "a-0")
		defer releaseReplay()
		beside := handlers.ConsumerConfig{Parallelism: 2} // or the replay would wait for the handler that is held
		s.startNoting(beside, func(msg *message.Message) error {
			switch {
			case msg.UUID != "a-0":
				return hold(msg)
			case s.runsOf("a-0") == 1:
				return event.Permanent(errNotYet)
			}
			return holdReplay(msg)
		})
		await(t, entered, "the handler runs")
		s.awaitRows("done", 199)
		require.NoError(t, s.store.Replay(t.Context(), s.name, "a-0", operator))
		await(t, replayRuns, "the replay runs")
		release()
		s.awaitRows("done", 200)
		testkit.Never(t, func() bool { return s.runsOf("a-201") > 0 }, 500*time.Millisecond, tick, "an event has overtaken the replay")
		releaseReplay()
		s.awaitRows("done", 300)
		require.Equal(testkit.Promise(t), series("a", 1, 300), slices.DeleteFunc(s.seen(), func(p string) bool { return p == "a-0" }))
	})
}

func TestHangingTransactionsStopNoConsumerWithoutOne(t *testing.T) {
	t.Parallel()
	s := newService(t, "postgres")
	s.config.HandlerTimeout = time.Hour
	r := s.replica()
	r.db.SetMaxOpenConns(3) // one slot
	hold, entered, release := holdAt(t, "a-0")
	defer release()
	require.NoError(t, r.Handle("hanging", s.topic, hold))
	own := handlers.ConsumerConfig{Park: &middleware.Park{MinDelay: tick}, Retry: &middleware.Retry{MaxRetries: middleware.NoRetries}}
	s.handle(r, s.topic, own, func(*message.Message) error {
		if <-entered; len(s.seen()) == 1 {
			return errNotYet
		}
		return nil
	})
	s.run(r)
	s.write("a-0", "a-1")
	s.awaitRows("done", 2)
}

func TestADeadLetterThatIsPutBackIsDoneOnlyAfterTheRowsBeforeIt(t *testing.T) {
	t.Parallel()
	s := newService(t, "kafka")
	s.backlog(series("a", 0, 24)...) // with each eighth event, one more may lack its row
	testkit.Produce(t, record(s.topic, "b", "b", event.IDKey, "dlq:"+s.name+":b", event.OriginalIDKey, "b",
		delivery.TopicKey, s.topic, delivery.ConsumerKey, s.name))
	allow := s.refuseRows("a-23")
	hold, entered, release := holdAt(t, "a-23")
	s.start(handlers.ConsumerConfig{}, hold)
	await(t, entered, "the last event before it runs")
	s.awaitRows("done", 23)
	release()
	s.eventually("the dead letter runs", func() bool { return s.runsOf("b") > 0 })
	testkit.Never(t, func() bool { return s.rows("done") > 23 }, time.Second, tick, "the later event has its row first")
	allow()
	s.awaitRows("done", 25)
}

func TestRowsShareCommitsWithoutABacklogAndAStopStoresThemAll(t *testing.T) {
	t.Parallel()
	const events = 150
	s, handled := newService(t, "kafka"), make(chan *message.Message, 1)
	r := s.start(handlers.ConsumerConfig{}, func(msg *message.Message) error {
		handled <- msg
		return nil
	})
	client := testkit.Client(t, kgo.ProducerLinger(0))
	for _, uuid := range series("a", 0, events) {
		require.NoError(t, client.ProduceSync(t.Context(), record(s.topic, uuid, uuid)).FirstErr())
		await(t, testkit.Receive(t, handled).Acked(), "the router's ack")
	}
	r.stop()
	require.Equal(testkit.Promise(t), events, s.rows("done"))
	require.Less(t, testkit.Scan[int](t, s.db, "select count(distinct xid) from millrace.inbox"), events*9/10)
}
