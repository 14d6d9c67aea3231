//go:build full

package integration_test

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/pipeline"
)

// One event in a hundred is poison, and some events arrive twice. Consumer processes join, leave and are killed while they work.
// Each healthy event takes effect once, in key order, and each poison event becomes one dead letter. The group never commits past
// an event that has no inbox row.
func TestKilledConsumersSkipAndRepeatNothing(t *testing.T) {
	t.Parallel()
	const partitions, keys = 6, 197
	s := newSystem(t, partitions)
	consumer := s.name("projection")
	burst := 150 * scale(t)
	f := &feed{s: s, keys: keys, partitions: partitions}

	a, b := s.startMember(consumer), s.startMember(consumer)
	steps := []func(){
		func() { s.awaitMembers(consumer, 2) },
		func() { a.kill(s) },
		func() { a = s.startMember(consumer) },
		func() { b.leave(s) },
		func() { b = s.startMember(consumer) },
		func() { b.kill(s); b = s.startMember(consumer) },
		func() { a.leave(s); a = s.startMember(consumer) },
		func() { a.kill(s) },
		func() { a = s.startMember(consumer); b.leave(s) },
		func() { b = s.startMember(consumer) },
	}
	for _, step := range steps {
		before := s.disposed(consumer)
		f.write(burst)
		// Wait until the burst is partly handled. A member that was killed while it joined may keep the group from working for the
		// rebalance timeout.
		s.awaitFor(3*patience, func() bool { return s.disposed(consumer) >= before+burst/3 })
		step()
		s.requireNoneSkipped(consumer)
	}
	checks := time.NewTicker(500 * time.Millisecond) // each reads everything there is
	defer checks.Stop()
	s.awaitFor(4*patience, func() bool { // a parked event whose holder was killed waits for the end of its claim
		select {
		case <-checks.C:
			s.requireNoneSkipped(consumer)
		default:
		}
		return s.lag(consumer, s.topic) == 0 &&
			s.count("select count(*) from millrace.inbox where state in ('done', 'dead')") == len(f.ids)
	})
	a.leave(s)
	b.leave(s)
	s.requireNoneSkipped(consumer)

	dead := s.column("select event_id from millrace.inbox where state = 'dead'")
	require.ElementsMatch(t, f.poison, dead)
	effects := s.effects(consumer)
	require.Len(testkit.Promise(t), effects, len(f.ids)-len(dead))
	require.ElementsMatch(testkit.Promise(t), slices.DeleteFunc(slices.Clone(f.ids), func(id string) bool { return slices.Contains(dead, id) }), effects)
	require.Zero(testkit.Promise(t), s.count("select count(*) from balance where amount <> 1"))
	require.Equal(t, len(dead), s.count("select count(*) from millrace.outbox where topic = $1", s.topic+".dlq"), "a record of each failure")
	requireKeysInOrder(t, effects)
	t.Logf("%d events, %d effects, %d dead letters, %d deliveries of what was disposed of before",
		len(f.ids), len(effects), len(dead), s.count("select count(*) from millrace.inbox_duplicate"))
}

// Six SIGKILLs and six SIGTERMs meet running handlers, while the broker answers, is silent or drops its connections.
func TestRollingRestartsOfAConsumerCountNoAttempt(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 3)
	broker := newProxy(t, s.brokers, nil)
	order := consumerOrder{Brokers: broker.brokers(), Consumer: s.name("projection"), Steady: 100 * time.Millisecond}
	f := &feed{s: s, keys: 97, partitions: 3}
	for restart := range 12 {
		before := s.disposed(order.Consumer)
		f.write(80)
		m := s.startConsumer(order)
		s.awaitFor(3*patience, func() bool { return s.disposed(order.Consumer) > before })
		if restart%3 > 0 {
			broker.freeze()
		}
		killed := restart%2 == 0
		if killed {
			m.kill(s)
		} else {
			require.NoError(t, m.cmd.Process.Signal(syscall.SIGTERM))
		}
		if restart%3 == 2 {
			broker.cut()
		}
		if !killed && restart > 6 { // the broker stays as it is for the whole grace: 30 s with a scale of 300
			grace := time.AfterFunc(time.Duration(scale(t))*100*time.Millisecond, func() { _ = m.cmd.Process.Kill() }) // it may have ended
			t.Logf("restart %d ended with: %v", restart, m.cmd.Wait())
			grace.Stop()
			killed = true
		}
		broker.thaw()
		if !killed {
			require.NoError(t, m.cmd.Wait())
		}
	}
	f.write(40)
	m := s.startConsumer(order)
	s.awaitFor(3*patience, func() bool { return s.disposed(order.Consumer) == len(f.ids) })
	m.leave(s)
	require.Empty(t, s.column("select event_id from millrace.inbox where state <> 'done' or attempts <> 1"))
	require.ElementsMatch(testkit.Promise(t), f.ids, s.effects(order.Consumer))
	requireKeysInOrder(t, s.effects(order.Consumer))
}

func TestAnEventThatEndsEveryProcessStopsNoOtherEvent(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 3)
	f := &feed{s: s, keys: 7, partitions: 3}
	f.write(60)
	order := consumerOrder{Brokers: s.brokers, Consumer: s.name("projection"), Steady: 50 * time.Millisecond, CrashOn: f.ids[30]}
	starts := 0
	for ; s.disposed(order.Consumer) < len(f.ids); starts++ {
		require.Less(t, starts, 14, "the event is not found")
		m := s.startConsumer(order)
		s.awaitFor(3*patience, func() bool {
			ended, err := syscall.Wait4(m.cmd.Process.Pid, nil, syscall.WNOHANG, nil)
			return err == nil && ended > 0 || s.disposed(order.Consumer) == len(f.ids)
		})
	}
	t.Logf("found after %d crashes", starts-1)
	require.Equal(t, []string{order.CrashOn + " crash"}, s.column("select concat(event_id, ' ', error_class) from millrace.inbox where state <> 'done'"))
	require.Len(testkit.Promise(t), s.effects(order.Consumer), 59)
	requireKeysInOrder(t, s.effects(order.Consumer))
}

// requireKeysInOrder checks the effects of a feed.
func requireKeysInOrder(t *testing.T, effects []string) {
	t.Helper()
	last := map[string]int{}
	for _, id := range effects {
		var key string
		var number int
		_, err := fmt.Sscanf(strings.TrimSuffix(id, "-poison"), "%s %d", &key, &number)
		require.NoError(t, err)
		require.Greater(testkit.Promise(t), number, last[key], id)
		last[key] = number
	}
}

// feed writes numbered events of many keys.
type feed struct {
	s                *system
	keys, partitions int
	ids, poison      []string
}

// write writes n events and duplicates one in fifty.
func (f *feed) write(n int) {
	var records []*kgo.Record
	for range n {
		number := len(f.ids) + 1
		key := number % f.keys
		id := fmt.Sprintf("key-%d %d", key, number)
		if number%100 == 50 { // of another key each time
			id += "-poison"
			f.poison = append(f.poison, id)
		}
		f.ids = append(f.ids, id)
		record := &kgo.Record{
			Topic: f.s.topic, Partition: int32(key % f.partitions), Key: fmt.Append(nil, key), Value: []byte(id),
			Headers: []kgo.RecordHeader{{Key: event.IDKey, Value: []byte(id)}},
		}
		records = append(records, record)
		if number%50 == 0 {
			again := *record
			records = append(records, &again)
		}
	}
	f.s.produce(records...)
}

// disposed is how many events the consumer's inbox knows.
func (s *system) disposed(consumer string) int {
	s.t.Helper()
	return s.count("select count(*) from millrace.inbox where consumer = $1", consumer)
}

// requireNoneSkipped looks at the group's offsets first and then at the inbox, which only ever grows.
func (s *system) requireNoneSkipped(consumer string) {
	s.t.Helper()
	committed := map[int32]int64{}
	s.administer(func(ctx context.Context, admin *kadm.Client) error {
		offsets, err := admin.FetchOffsets(ctx, consumer)
		offsets.Each(func(o kadm.OffsetResponse) { committed[o.Partition] = o.At })
		return err
	})
	known := map[string]bool{}
	for _, id := range s.column("select event_id from millrace.inbox where consumer = $1", consumer) {
		known[id] = true
	}
	for _, record := range testkit.ReadTopic(s.t, s.topic) {
		if record.Offset < committed[record.Partition] {
			require.True(testkit.Promise(s.t), known[headerOf(record, event.IDKey)], "partition %d is committed up to %d, past offset %d",
				record.Partition, committed[record.Partition], record.Offset)
		}
	}
}

// Members join and leave in turn while slow handlers run. Each event takes effect once, in key order. The log has few lines
// about commits, and no work remains.
func TestMembersComingAndGoingUnderSlowHandlersRepeatNothing(t *testing.T) {
	t.Parallel()
	const changes, keys = 8, 100
	n := 1000 * scale(t)
	s := newSystem(t, 6)
	consumer := s.name("projection")
	join := func() (stop func()) {
		p := s.pipeline(pipeline.Config{ConsumeOnly: true})
		require.NoError(t, p.Handle(consumer, s.topic, handlers.Raw(func(ctx context.Context, tx *sql.Tx, msg *message.Message) error {
			if _, err := tx.ExecContext(ctx, "select pg_sleep(0.1)"); err != nil {
				return err
			}
			return effect(ctx, consumer, msg)
		})))
		return s.start(p)
	}
	stops := []func(){join()}
	var ids []string
	for i := range n {
		msg := orderEvent(fmt.Sprintf("order-%d", i%keys), i/keys+1)
		ids = append(ids, msg.UUID)
		s.produce(copyOf(msg, s.topic, int32(i%keys%6)))
	}
	for change := range changes {
		from := len(s.effects(consumer))
		if len(stops) == 1 || change%2 == 0 {
			stops = append(stops, join())
		} else {
			stops[0]()
			stops = stops[1:]
		}
		s.awaitFor(2*patience, func() bool { return len(s.effects(consumer)) >= min(from+n/20, n) })
	}
	s.awaitFor(2*patience, func() bool { return len(s.effects(consumer)) >= n })
	s.awaitEffects(consumer, ids...)
	requireAscending(t, s.effects(consumer))
	s.awaitCommitted(consumer, s.topic)
	require.Zero(t, s.count("select count(*) from millrace.inbox where state <> 'done' or attempts > 1"))
	commits := s.logs.Matching(func(line string) bool { return strings.Contains(strings.ToLower(line), "commit") })
	require.LessOrEqual(t, len(commits), 2*changes, "%s", commits)
}

// A failing event does not delay a thousand events of other keys in its partition. Its own key waits and keeps its order.
func TestAThousandEventsPassOneThatFailsForAsLongAsItTakes(t *testing.T) {
	t.Parallel()
	n := 1000 * scale(t)
	without, _ := aThousandEvents(t, n, false)
	with, repair := aThousandEvents(t, n, true)
	t.Logf("%d events: %s beside one that fails, %s without it, %.2f times as long", n, with, without, with.Seconds()/without.Seconds())
	repair()
}

// aThousandEvents measures how long n events take, optionally with a failing event among them. It also returns a function
// that repairs that event.
func aThousandEvents(t *testing.T, n int, failing bool) (took time.Duration, repair func()) {
	s := newSystem(t, 1)
	consumer := s.name("projection")
	others, ids := orderEvents(n)
	bad := []*message.Message{orderEvent("bad", 1), orderEvent("bad", 2), orderEvent("bad", 3)}
	all := slices.Clone(others)
	if failing {
		all = slices.Concat(bad[:2], others[:n/2], bad[2:], others[n/2:])
	}
	s.produce(records(s.topic, all)...)
	var broken atomic.Bool
	broken.Store(true)
	var attempts counter
	p := s.pipeline(pipeline.Config{ConsumeOnly: true, Park: middleware.Park{MaxRounds: 100, MinDelay: 10 * time.Minute, MaxDelay: time.Hour}})
	require.NoError(t, p.Handle(consumer, s.topic, func(msg *message.Message) error {
		if attempts.add(msg.UUID); msg.UUID == "bad-v1" && broken.Load() {
			return errFailed
		}
		return effect(msg.Context(), consumer, msg)
	}))
	began := time.Now()
	stop := s.start(p)
	s.awaitEffects(consumer, ids...)
	took = time.Since(began)
	s.awaitCommitted(consumer, s.topic)
	if !failing {
		stop()
		return took, nil
	}
	return took, func() {
		require.Equal(t, 4, attempts.of("bad-v1"), "in place, and no round yet")
		s.awaitInbox(consumer, "parked", 1)
		s.awaitInbox(consumer, "blocked", 2)
		broken.Store(false)
		testkit.Exec(t, s.db, "update millrace.inbox set due_at = millrace.clock() where state = 'parked'") // time passes
		failed := []string{"bad-v1", "bad-v2", "bad-v3"}
		s.awaitEffects(consumer, append(ids, failed...)...)
		require.Equal(testkit.Promise(t), failed, s.effects(consumer)[n:])
		require.Equal(t, 5, attempts.of("bad-v1"))
		require.Zero(t, s.count("select count(*) from millrace.inbox_key"))
	}
}

// Handlers that do not look at their context are left behind: Close says so. Redone after the restart, they take effect once.
func TestShutdownLeavesStubbornHandlersBehind(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 1)
	consumer := s.name("projection")
	messages, ids := orderEvents(3)
	s.produce(records(s.topic, messages)...)
	started, release, left := make(chan struct{}, 3), make(chan struct{}), make(chan struct{}, 3)
	p := s.pipeline(pipeline.Config{ConsumeOnly: true, CloseTimeout: time.Second})
	p.Router().AddMiddleware(func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			defer func() { left <- struct{}{} }()
			return h(msg)
		}
	})
	require.NoError(t, p.Handle(consumer, s.topic, func(msg *message.Message) error {
		started <- struct{}{}
		<-release
		return effect(msg.Context(), consumer, msg)
	}))
	ended := s.launch(p)
	for range ids {
		<-started
	}
	began := time.Now()
	require.Error(t, p.Close())
	require.Error(t, <-ended)
	require.Less(t, time.Since(began), 30*time.Second)
	require.True(t, s.logged("messages:3"), "how many were not finished")
	close(release)
	for range ids {
		<-left
	}
	require.EqualValues(t, len(ids), s.lag(consumer, s.topic))

	s.consume(consumer, s.topic, apply(consumer))
	s.awaitCommitted(consumer, s.topic)
	s.awaitEffects(consumer, ids...)
	require.Empty(t, s.dead(consumer))
}
