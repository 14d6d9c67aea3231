package unchanged_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// mode starts a replica in one mode.
type mode func(*service, handlers.ConsumerConfig, message.NoPublishHandlerFunc) *replica

var atLeastOnce, transactionalMode mode = (*service).startNoting, (*service).startWithTransaction

func (s *service) startWithTransaction(own handlers.ConsumerConfig, handler message.NoPublishHandlerFunc) *replica {
	s.t.Helper()
	r := s.replica()
	subscriber, err := r.SubscriberWith(s.name, own)
	require.NoError(s.t, err)
	r.router.AddConsumerHandler("bill", s.topic, subscriber, func(msg *message.Message) error {
		s.mu.Lock()
		s.runs = append(s.runs, string(msg.Payload))
		s.mu.Unlock()
		if handler == nil {
			return nil
		}
		return handler(msg)
	}).AddMiddleware(r.Middleware)
	return s.run(r)
}

func TestEachModeKnowsExactlyTheRecordsThatTheOtherHasHandled(t *testing.T) {
	t.Parallel()
	s := newService(t, "kafka")
	var want []string
	readAll := func(start mode, added ...string) {
		var records []*kgo.Record
		for _, uuid := range added {
			records = append(records, record(s.topic, uuid, uuid))
		}
		testkit.Produce(t, records...)
		r := start(s, handlers.ConsumerConfig{}, nil)
		s.eventually("the last record is handled", func() bool { return s.runsOf(added[len(added)-1]) > 0 })
		r.stop()
		want = append(want, added...)
		require.Equal(testkit.Promise(t), want, s.seen())
		testkit.Commit(t, s.name, s.topic, 0)
	}
	readAll(transactionalMode, "a", "b", "c")
	readAll(atLeastOnce, "a", "d", "d", "e") // here a repeated UUID is another event
	require.Equal(t, 4, testkit.Scan[int](t, s.db, "select count(*) from millrace.inbox where event_id like 'derived:%'"), "0.9.0 looks for these")
	readAll(transactionalMode, "f")
	require.Zero(t, s.rows("dead"))
}

func TestTheAtLeastOnceModeKnowsARecordThatTheOtherModeHasHandledOnASecondTopic(t *testing.T) {
	t.Parallel()
	s := newService(t, "kafka")
	read := func(start mode, payload string) {
		testkit.Produce(t, record(s.topic, "passed-on", payload))
		r := start(s, handlers.ConsumerConfig{}, nil)
		s.eventually("the record is handled", func() bool { return s.runsOf(payload) > 0 })
		r.stop()
		testkit.Commit(t, s.name, s.topic, 0)
	}
	read(transactionalMode, "placed")
	s.topic = testkit.Topic(t, 1)
	read(transactionalMode, "paid")
	read(atLeastOnce, "paid again")
	require.Equal(testkit.Promise(t), []string{"placed", "paid", "paid again"}, s.seen())
}

// searches counts the statements that look for derived ids.
type searches struct{ atomic.Int32 }

func (s *searches) TraceQueryStart(ctx context.Context, _ *pgx.Conn, query pgx.TraceQueryStartData) context.Context {
	if strings.Contains(query.SQL, "'derived:~'") {
		s.Add(1)
	}
	return ctx
}

func (*searches) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func TestTheTransactionalModeSearchesOnlyUpToTheLastRowOfTheOtherMode(t *testing.T) {
	t.Parallel()
	for otherRows, statements := range map[int]int32{0: 4, 1001: 24} {
		t.Run(fmt.Sprint(otherRows, " other rows"), func(t *testing.T) {
			t.Parallel()
			s, counted := newService(t, "kafka"), new(searches)
			var records []*kgo.Record
			for _, uuid := range series("a", 0, 23) {
				records = append(records, record(s.topic, uuid, uuid))
			}
			testkit.Produce(t, records[:3]...)
			r := atLeastOnce(s, handlers.ConsumerConfig{}, nil)
			s.awaitRows("done", 3)
			r.stop()
			testkit.Exec(t, s.db, "delete from millrace.inbox where kafka_offset = 0") // a gap is not the end
			testkit.Exec(t, s.db, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash)
				select $1, 'derived:!' || n, 'done', 'other', '' from generate_series(1, $2::int) n`, s.name, otherRows)
			testkit.Commit(t, s.name, s.topic, 0)
			testkit.Produce(t, records[3:]...)

			s.tracer = counted
			transactionalMode(s, handlers.ConsumerConfig{}, nil)
			s.eventually("the last record is handled", func() bool { return s.runsOf("a-22") > 0 })
			require.Equal(testkit.Promise(t), append([]string{"a-0"}, series("a", 3, 23)...), s.seen()[3:])
			require.Equal(t, statements, counted.Load())
		})
	}
}
