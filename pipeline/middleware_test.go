package pipeline_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	wmiddleware "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/pipeline"
)

// poisonTopic counts the messages that a team's PoisonQueue takes.
type poisonTopic struct{ atomic.Int32 }

func (p *poisonTopic) Publish(string, ...*message.Message) error {
	p.Add(1)
	return nil
}

func (*poisonTopic) Close() error { return nil }

// inFront returns the middleware that a team keeps for the handlers that have not moved.
func inFront(t *testing.T) ([]message.HandlerMiddleware, *poisonTopic) {
	t.Helper()
	poisoned := &poisonTopic{}
	queue, err := wmiddleware.PoisonQueue(poisoned, "poison")
	require.NoError(t, err)
	return []message.HandlerMiddleware{queue, wmiddleware.Retry{MaxRetries: 2}.Middleware}, poisoned
}

// passing returns middleware that passes on the result of change.
func passing(change func(*message.Message) *message.Message) message.HandlerMiddleware {
	return func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) { return h(change(msg)) }
	}
}

func (m *team) infoLines(part string) (n int) {
	for _, line := range m.log.Captured()[watermill.InfoLogLevel] {
		if strings.Contains(line.Msg, part) {
			n++
		}
	}
	return n
}

func TestAShutdownPoisonsNoEventOfAMovedHandler(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	m := newTeamOn(t, db, pipeline.Config{Broker: pipeline.Postgres})
	front, poisoned := inFront(t)
	entered := make(chan bool, 1)
	m.run(func(msg *message.Message) error {
		entered <- true
		<-event.Stopping(msg.Context())
		return errors.New("cut off")
	}, append(front, m.p.Middleware)...)
	m.write("a")
	testkit.Receive(t, entered)
	require.NoError(t, m.p.Close())
	require.Zero(t, poisoned.Load())
	require.Empty(t, m.errors())

	next := newTeamOn(t, db, pipeline.Config{Broker: pipeline.Postgres})
	next.run(nothing, next.p.Middleware)
	next.await(next.rows, "a done")
}

func TestMiddlewareThatIsAddedTwiceWorksOnce(t *testing.T) {
	t.Parallel()
	m := newTeam(t)
	m.run(nothing, m.p.Middleware, m.p.Middleware)
	m.write("a")
	m.await(m.metrics, `millrace_consumer_applied_total{consumer="billing"} 1`)
	require.Empty(t, m.errors())
}

func TestADeadlineInFrontIsNamedAndCountsNoAttempt(t *testing.T) {
	t.Parallel()
	m := newTeam(t)
	front, poisoned := inFront(t)
	stop := m.run(func(msg *message.Message) error {
		<-msg.Context().Done()
		return msg.Context().Err()
	}, append(front, wmiddleware.Timeout(50*time.Millisecond), m.p.Middleware)...)
	m.write("a")
	m.await(m.errors, "move Timeout after Middleware")
	stop()
	require.Empty(t, m.rows())
	require.Zero(t, poisoned.Load())
}

func TestMessagesOfOtherSubscribersAndPipelinesPassUnchanged(t *testing.T) {
	t.Parallel()
	m, other := newTeam(t), newTeam(t)
	front, poisoned := inFront(t)
	router := other.router(nothing)
	router.AddMiddleware(append(front, m.p.Middleware, other.p.Middleware)...)
	local, attempts := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil), atomic.Int32{}
	router.AddConsumerHandler("cache", "changed", local, func(msg *message.Message) error {
		_, inTx := event.TxFromContext(msg.Context())
		assert.False(t, inTx)
		attempts.Add(1)
		return errors.New("no room")
	})
	testkit.Run(t, router)

	require.NoError(t, local.Publish("changed", message.NewMessage("", nil), event.New("x", nil)))
	require.EqualValues(t, 6, attempts.Load())
	require.EqualValues(t, 2, poisoned.Load())
	other.write("a", "b")
	other.await(other.rows, "a done, b done")
	require.Empty(t, m.rows())
	require.Equal(t, 2, m.infoLines("passes its messages on unchanged"), "one line for each handler")
	require.Equal(t, 1, other.infoLines("passes its messages on unchanged"))
}

func TestAFailingEventIsParkedForADayAndOnlyItsKeyWaits(t *testing.T) {
	t.Parallel()
	m := newTeamOn(t, testkit.Migrated(t), pipeline.Config{
		Broker: pipeline.Postgres, ReplayInterval: 10 * time.Millisecond,
		Retry: middleware.Retry{MaxRetries: middleware.NoRetries}, Park: middleware.Park{MinDelay: time.Millisecond, MaxDelay: time.Millisecond},
	})
	var mended atomic.Bool
	m.run(func(msg *message.Message) error {
		if msg.UUID == "a" || msg.UUID == "b" && !mended.Load() {
			return errors.New("not announced yet")
		}
		return nil
	}, m.p.Middleware)
	rounds := func(id string) int {
		return testkit.Scan[int](t, m.db, "select coalesce(max(rounds), 0) from millrace.inbox where event_id = $1", id)
	}
	age := func(id, interval string) {
		require.Eventually(t, func() bool { return rounds(id) > 0 }, patience, 10*time.Millisecond)
		testkit.Exec(t, m.db, "update millrace.inbox_call set since = now() - $1::interval where event_id = $2", interval, id)
	}
	m.write("a", "b")
	require.NoError(t, m.p.JoinTx(t.Context(), func(ctx context.Context, tx *sql.Tx) error {
		return m.p.Outbox().Publish(m.topic, event.InTx(ctx, event.New("x", nil, event.WithID("c"), event.PartitionKey("bob")), tx))
	}))
	m.await(m.rows, "a parked, b blocked, c done")

	age("a", "23 hours 50 minutes")
	before := rounds("a")
	require.Eventually(t, func() bool { return rounds("a") > before+2 }, patience, 10*time.Millisecond)
	age("a", "24 hours")
	m.await(m.rows, "a dead, b parked")

	age("b", "1 hour") // the wait behind a does not count
	mended.Store(true)
	m.await(m.rows, "a dead, b done")
	m.await(func() string {
		return fmt.Sprint(testkit.Column[string](t, m.db, "select event_id from millrace.inbox_call"))
	}, "[]")
}

func TestAPayloadThatMiddlewareInFrontReplacesIsChangedOnceAlsoAfterParking(t *testing.T) {
	t.Parallel()
	m := newTeamOn(t, testkit.Migrated(t), pipeline.Config{
		Broker: pipeline.Postgres, ReplayInterval: 10 * time.Millisecond,
		Retry: middleware.Retry{MaxRetries: middleware.NoRetries}, Park: middleware.Park{MinDelay: time.Millisecond, MaxDelay: time.Millisecond},
	})
	decoding := passing(func(msg *message.Message) *message.Message {
		msg.Payload = append([]byte("decoded "), msg.Payload...)
		msg.Metadata["decoded"] += msg.Metadata["encoding"]
		delete(msg.Metadata, "encoding")
		return msg
	})
	var mended atomic.Bool
	handled := make(chan string, 3)
	m.run(func(msg *message.Message) error {
		if msg.UUID == "b" && !mended.Load() {
			return errors.New("not announced yet")
		}
		handled <- fmt.Sprintf("%s, %q, %q", msg.Payload, msg.Metadata["decoded"], msg.Metadata["encoding"])
		return nil
	}, decoding, m.p.Middleware)
	require.NoError(t, m.p.JoinTx(t.Context(), func(ctx context.Context, tx *sql.Tx) (err error) {
		for _, id := range []string{"a", "b", "c"} {
			msg := event.New("x", []byte(id), event.WithID(id), event.PartitionKey("ann"), event.Meta("encoding", "gzip"))
			err = errors.Join(err, m.p.Outbox().Publish(m.topic, event.InTx(ctx, msg, tx)))
		}
		return err
	}))
	m.await(m.rows, "a done, b parked, c blocked")
	mended.Store(true)
	for _, id := range []string{"a", "b", "c"} {
		require.Equal(testkit.Promise(t), "decoded "+id+`, "gzip", ""`, testkit.Receive(t, handled))
	}
	m.awaitTrue("select count(*) = 3 from millrace.inbox where state = 'done' and payload_hash = sha256(event_id::bytea)")
}

func TestMiddlewareCallsEachHookOnce(t *testing.T) {
	t.Parallel()
	var retried atomic.Int32
	m := newTeamOn(t, testkit.Migrated(t), pipeline.Config{
		Broker: pipeline.Postgres, Retry: middleware.Retry{InitialInterval: time.Millisecond, OnRetried: func(*message.Message, string) { retried.Add(1) }},
	})
	var attempts atomic.Int32
	m.run(func(msg *message.Message) error {
		switch {
		case msg.UUID == "a":
			return event.Permanent(errors.New("no such customer"))
		case attempts.Add(1) == 1:
			panic("no credit")
		}
		return nil
	}, m.p.Middleware)
	m.write("a", "b")
	m.await(m.metrics, `millrace_consumer_applied_total{consumer="billing"} 1`)
	require.Equal(t, "a dead, b done", m.rows())
	shown := m.metrics()
	require.Contains(t, shown, `millrace_consumer_retries_total{consumer="billing",error_class="panic"} 1`)
	require.Regexp(t, `millrace_consumer_ended_total{consumer="billing",.*state="dead"} 1`, shown)
	require.EqualValues(t, 1, retried.Load())
	require.Equal(t, 1, testkit.Scan[int](t, m.db, "select count(*) from millrace.outbox where topic = 'orders.dlq'"))
}

func TestReturnedMessagesKeepTheirUUIDs(t *testing.T) {
	t.Parallel()
	m, received := newTeam(t), make(chan string, 3)
	orders, err := m.p.Subscriber("splitting")
	require.NoError(t, err)
	m.topic = "parts"
	router := m.router(func(msg *message.Message) error {
		received <- msg.UUID
		return nil
	})
	router.AddMiddleware(m.p.Middleware)
	router.AddHandler("split", "orders", orders, "parts", m.p.Publisher(), func(msg *message.Message) ([]*message.Message, error) {
		return []*message.Message{msg, message.NewMessage("part", nil), message.NewMessage("part", nil)}, nil
	}).AddMiddleware(middleware.ReturnThrough(m.p.Publisher()))
	testkit.Run(t, router)
	m.topic = "orders"
	m.write("a")
	for _, uuid := range []string{"a", "part", "part"} {
		require.Equal(t, uuid, testkit.Receive(t, received))
	}
}

func TestAClosedSubscriberDoesNotCountWhileAnotherRuns(t *testing.T) {
	t.Parallel()
	m := newTeam(t)
	router := m.router(nothing)
	router.AddMiddleware(m.p.Middleware)
	mailing, err := m.p.Subscriber("mailing")
	require.NoError(t, err)
	mail := router.AddConsumerHandler("mail", m.topic, mailing, nothing)
	stop := testkit.Run(t, router)
	state := func() string { return fmt.Sprint(m.get("/readyz").Code, " ", m.p.Health(t.Context())) }
	m.await(state, "200 <nil>")

	mail.Stop()
	m.await(state, "503 pipeline: consumer mailing: its subscription to orders has ended")
	require.NoError(t, mailing.Close())
	testkit.Exec(t, m.db, `insert into millrace.inbox (consumer, event_id, state, due_at, topic, payload_hash, headers, sequence)
		values ('mailing', 'left', 'parked', now() - interval '1 hour', 'orders', sha256(''), '{}', 1)`)
	require.Equal(t, "200 <nil>", state())

	unused, err := m.p.Subscriber("unused")
	require.NoError(t, err)
	require.Contains(t, state(), "503 pipeline: consumer unused: no handler has subscribed")
	require.NoError(t, unused.Close())
	require.Equal(t, "200 <nil>", state())

	stop()
	require.Equal(t, http.StatusServiceUnavailable, m.get("/readyz").Code)
	require.ErrorContains(t, m.p.Health(t.Context()), "consumer billing: its subscription to orders has ended")
}

func TestANackAfterARecoveredPanicGetsNoAdvice(t *testing.T) {
	t.Parallel()
	for name, chain := range map[string]func(*team) []message.HandlerMiddleware{
		"the whole chain": (*team).chain,
		"no DeadLetter":   func(m *team) []message.HandlerMiddleware { return slices.Delete(m.chain(), 0, 2) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newTeam(t)
			var attempts atomic.Int32
			m.run(func(msg *message.Message) error {
				switch attempts.Add(1) {
				case 1:
					panic("no credit")
				case 2:
					msg.Nack()
					<-msg.Context().Done() // the subscriber has seen the nack
				}
				return nil
			}, chain(m)...)
			m.write("a")
			m.await(m.rows, "a done")
			require.NotContains(t, m.errors(), "Recoverer")
		})
	}
}

func TestAMessageThatGetsAnotherIDAndPayloadInFrontIsThatEvent(t *testing.T) {
	t.Parallel()
	m := newTeam(t)
	unwrapping := passing(func(msg *message.Message) *message.Message {
		msg.Metadata[event.IDKey], msg.Payload = "inner", []byte("inner")
		return msg
	})
	var handled atomic.Int32
	m.run(func(*message.Message) error { handled.Add(1); return nil }, unwrapping, m.p.Middleware)
	m.write("a", "its duplicate")
	m.awaitTrue("select (select count(*) from millrace.inbox) + count(*) = 2 from millrace.inbox_duplicate")
	require.Equal(testkit.Promise(t), "inner done", m.rows())
	require.EqualValues(testkit.Promise(t), 1, handled.Load())
}

func TestAHandlerThatInheritsAnothersContextKeepsItsOwnInboxRows(t *testing.T) {
	t.Parallel()
	m, local := newTeam(t), gochannel.NewGoChannel(gochannel.Config{PreserveContext: true, BlockPublishUntilSubscriberAck: true}, nil)
	passed := make(chan error, 1)
	passOn := func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			defer func() { passed <- local.Publish("local", msg.CopyWithContext()) }()
			return h(msg)
		}
	}
	succeed := func(*message.Message) error { return nil }
	router := m.router(succeed, passOn, m.p.Middleware)
	router.AddConsumerHandler("mail", "local", local, succeed).AddMiddleware(middleware.Dedup{DB: m.db}.Middleware)
	testkit.Run(t, router)
	m.write("a")
	require.NoError(t, testkit.Receive(t, passed))
	require.Equal(testkit.Promise(t), []string{"billing", "mail"}, testkit.Column[string](t, m.db, "select consumer from millrace.inbox order by 1"))
}

func TestTheFirstParkingOfAFailedEventIsLoggedAsAnError(t *testing.T) {
	t.Parallel()
	const parked, dead = "A handler has failed, and its event is parked", "Event is given up"
	for name, c := range map[string]struct {
		handler message.NoPublishHandlerFunc
		want    []string
	}{
		"an error": {func(*message.Message) error { return errors.New("no such account") }, []string{parked, dead}},
		"a panic":  {func(*message.Message) error { panic("no such account") }, []string{parked + " with its stack", dead + " with its stack"}},
		"a wait":   {func(*message.Message) error { return event.RetryAfter(errors.New("busy"), time.Millisecond) }, []string{dead}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newTeamOn(t, testkit.Migrated(t), pipeline.Config{
				Broker: pipeline.Postgres, ReplayInterval: 10 * time.Millisecond,
				Retry: middleware.Retry{MaxRetries: middleware.NoRetries}, Park: middleware.Park{MaxRounds: 3, MinDelay: time.Millisecond, MaxDelay: time.Millisecond},
			})
			m.run(c.handler, m.p.Middleware)
			m.write("a", "its follower")
			logged := func() (lines string) {
				for _, line := range m.log.Captured()[watermill.ErrorLogLevel] {
					if strings.Contains(fmt.Sprint(line.Fields["stack"]), "middleware_test.go") {
						line.Msg += " with its stack"
					}
					lines += line.Msg + "\n"
				}
				return lines
			}
			m.await(m.rows, "a dead, its follower dead")
			require.Eventually(t, func() bool { return strings.Count(logged(), dead) == 2 }, patience, 20*time.Millisecond)
			require.Equal(t, strings.Repeat(strings.Join(c.want, "\n")+"\n", 2), logged())
		})
	}
}

func TestAHandlerGetsTheUUIDThatMiddlewareInFrontSetsWithThePayload(t *testing.T) {
	t.Parallel()
	m, handled := newTeam(t), make(chan string, 1)
	m.run(func(msg *message.Message) error {
		handled <- msg.UUID
		return nil
	}, passing(func(msg *message.Message) *message.Message {
		msg.UUID, msg.Payload = "inner", []byte("inner")
		return msg
	}), m.p.Middleware)
	m.write("a")
	require.Equal(t, "inner", testkit.Receive(t, handled))
}

func TestMiddlewareInFrontSeesNoErrorOfAMovedHandler(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		between func(*message.Message) *message.Message
		ack     bool
	}{
		"the original":          {between: func(msg *message.Message) *message.Message { return msg }},
		"a copy":                {between: (*message.Message).CopyWithContext},
		"the handler has acked": {between: func(msg *message.Message) *message.Message { return msg }, ack: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newTeamOn(t, testkit.Migrated(t), pipeline.Config{Broker: pipeline.Postgres, Retry: middleware.Retry{MaxRetries: middleware.NoRetries}})
			front, poisoned := inFront(t)
			var attempts atomic.Int32
			m.run(func(msg *message.Message) error {
				if tt.ack {
					msg.Ack()
				}
				if attempts.Add(1) <= 3 {
					return inbox.ErrInfrastructure
				}
				return nil
			}, append(front, passing(tt.between), m.p.Middleware)...)
			m.write("a", "b")
			m.await(m.rows, "b done")
			require.Equal(testkit.Promise(t), "a done, b done", m.rows())
			require.Zero(t, poisoned.Load())
			require.Contains(t, m.errors(), inbox.ErrInfrastructure.Error())
		})
	}
}
