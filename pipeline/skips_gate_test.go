//go:build gate

package pipeline_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

// skipper is a consumer that wants only the type placed. The table written has a row for each write to its inbox.
type skipper struct {
	*release
	driver  string
	service pipeline.Config
	outer   []message.HandlerMiddleware
	log     *watermill.CaptureLoggerAdapter
	sent    int
}

func newSkipper(t *testing.T, r release) *skipper {
	t.Helper()
	s := &skipper{release: newRelease(t, r), driver: "pgx", log: watermill.NewCaptureLogger()}
	testkit.Exec(t, s.db, `create table written (op text, tx xid8, level text, durable text); grant all on written to public;
		create function note() returns trigger language plpgsql as $$ begin
		  insert into written values (tg_op, pg_current_xact_id(), current_setting('transaction_isolation'), current_setting('synchronous_commit'));
		  return null; end $$;
		create trigger note after insert or update on millrace.inbox for each row execute function note()`)
	return s
}

func (s *skipper) run() *pipeline.Pipeline {
	s.Helper()
	db := testkit.Open(s, s.driver, s.dsn)
	db.SetMaxOpenConns(6)
	db.SetMaxIdleConns(6)
	s.service.Brokers, s.service.ConsumeOnly = testkit.Kafka(s), true
	p, err := pipeline.New(db, s.service, s.log)
	require.NoError(s, err)
	p.Router().AddMiddleware(s.outer...)
	placed := handlers.Event[int]{Topic: s.topic, Type: "placed"}
	note := func(ctx context.Context, tx *sql.Tx, n int) error {
		_, err := tx.ExecContext(ctx, "insert into effect (n) values ($1)", n)
		return err
	}
	route := placed.On(note)
	if s.slices {
		route = placed.OnSlice(func(ctx context.Context, tx *sql.Tx, items []handlers.Item[int]) (err error) {
			for i := 0; i < len(items) && err == nil; i++ {
				err = note(ctx, tx, items[i].Value)
			}
			return err
		})
	}
	require.NoError(s, p.Consume(s.consumer, s.config, route))
	started(s.Context(), s.T, p)
	s.Cleanup(func() { require.NoError(s, p.Close()) })
	return p
}

func (s *skipper) record(n int, eventType string) *kgo.Record {
	return &kgo.Record{Topic: s.topic, Key: fmt.Append(nil, n%releaseKeys), Value: fmt.Append(nil, n), Headers: []kgo.RecordHeader{
		{Key: event.IDKey, Value: fmt.Append(nil, "e-", n)}, {Key: event.TypeKey, Value: []byte(eventType)},
	}}
}

// send gives each of the 6 keys the types in order, that many times.
func (s *skipper) send(times int, types ...string) {
	var records []*kgo.Record
	for _, eventType := range slices.Repeat(types, times) {
		for range releaseKeys {
			records = append(records, s.record(s.sent, eventType))
			s.sent++
		}
	}
	testkit.Produce(s, records...)
}

func (s *skipper) updates() int {
	return testkit.Scan[int](s, s.db, "select count(*) from written where op = 'UPDATE'")
}

func TestSkipsShareStatements(t *testing.T) {
	t.Parallel()
	for driver, level := range map[string]string{"pgx": "read committed", "postgres": "serializable"} {
		t.Run(driver, func(t *testing.T) {
			s := newSkipper(t, release{config: handlers.ConsumerConfig{Parallelism: 1, Isolation: inbox.Serializable}})
			alter := "alter database " + testkit.Scan[string](t, s.db, "select quote_ident(current_database())")
			testkit.Exec(t, s.db, alter+" set synchronous_commit = off;"+alter+" set default_transaction_isolation = '"+level+"'")
			applied := make(chan string, 600)
			s.driver, s.service.OnApplied = driver, func(_ string, msg *message.Message) { applied <- string(msg.Payload) }
			s.send(100, "viewed")
			s.run()
			s.await("skipped viewed open 600")
			require.Equal(t, []string{"INSERT read committed on"}, testkit.Column[string](t, s.db, "select distinct concat_ws(' ', op, level, durable) from written"))
			require.LessOrEqual(t, testkit.Scan[int](t, s.db, "select count(distinct tx) from written"), 60)
			for n := range 600 {
				require.Equal(t, strconv.Itoa(n), testkit.Receive(t, applied))
			}
		})
	}
}

func alsoInSlices(t *testing.T, test func(s *skipper)) {
	t.Parallel()
	for name, mode := range map[string]release{"single": {}, "slices": {slices: true}} {
		t.Run(name, func(t *testing.T) { test(newSkipper(t, mode)) })
	}
}

func TestASkipWaitsBehindAnEventForAnotherProcess(t *testing.T) {
	alsoInSlices(t, func(s *skipper) {
		_, stop := s.start("placed", "refunded")
		stop()
		s.send(6, "placed") // slices begin after these
		s.run()
		s.await("done 36")
		s.send(1, "viewed", "refunded", "viewed")
		s.send(1, "placed")
		s.await("blocked 12, done 36, parked 6, skipped viewed open 6")
		s.send(1, "viewed")
		s.await("blocked 18, done 36, parked 6, skipped viewed open 6")
		s.start("placed", "refunded")
		s.await("done 48, skipped viewed open 18")
		s.requireEffects(48, "true")
	})
}

func TestAFewSkipsNeedNoSlice(t *testing.T) {
	s := newSkipper(t, release{slices: true, config: handlers.ConsumerConfig{Isolation: inbox.RepeatableRead}})
	s.send(6, "placed")
	s.run()
	s.await("done 36")
	s.send(4, "viewed")
	s.await("done 36, skipped viewed open 24")
	require.Equal(t, 24, testkit.Scan[int](t, s.db, "select count(*) from written where level = 'read committed'"))
}

func TestASkipInATransactionUpdatesNoRow(t *testing.T) {
	t.Parallel()
	passOn := []message.HandlerMiddleware{func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) { return h(msg) }
	}}
	for name, mode := range map[string]release{
		"middleware": {config: handlers.ConsumerConfig{Middleware: passOn}},
		"batches":    {config: handlers.ConsumerConfig{Middleware: passOn, Batch: 4}},
		"slices":     {slices: true},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSkipper(t, mode)
			s.send(1, "viewed", "placed")
			s.run()
			s.await("done 6, skipped viewed open 6")
			first := s.updates()
			s.send(10, "viewed", "placed")
			s.await("done 66, skipped viewed open 66")
			s.requireEffects(66, "true")
			require.Equal(t, first, s.updates())

			testkit.Exec(t, s.db, `insert into millrace.inbox_process (consumer, topic, process, name, types, others)
				values ($1, $2, gen_random_uuid(), 'newer', '{placed, viewed}', false)`, s.consumer, s.topic)
			s.send(1, "viewed", "placed")
			s.await("blocked 6, done 66, parked 6, skipped viewed open 66")
		})
	}
}

func TestMiddlewareOverrulesAPresumedSkip(t *testing.T) {
	s := newSkipper(t, release{})
	tenant := testkit.Role(t, testkit.DSN(t))
	testkit.Exec(t, s.db, "alter table effect add role text default current_user; grant "+tenant+" to "+
		testkit.Scan[string](t, testkit.Open(t, "pgx", s.dsn), "select current_user"))
	s.config.Middleware = []message.HandlerMiddleware{func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			tx, _ := event.TxFromContext(msg.Context())
			if _, err := tx.ExecContext(msg.Context(), "set local role "+tenant); err != nil {
				return nil, err
			}
			switch string(msg.Payload) {
			case "6":
				return nil, nil
			case "7":
				msg.Metadata[event.TypeKey] = "placed"
			case "8":
				msg.Metadata[event.TypeKey] = "liked"
			case "9":
				msg.Metadata[event.TypeKey] = "placed"
				_, err := h(msg)
				return nil, errors.Join(err, tx.Commit())
			}
			return h(msg)
		}
	}}
	s.send(2, "viewed")
	s.run()
	s.await("done 3, skipped liked open 1, skipped viewed open 8")
	require.Equal(t, []string{tenant, tenant}, testkit.Column[string](t, s.db, "select role from effect"))
}

func TestTheDuplicatesOfASkipAreCompared(t *testing.T) {
	s := newSkipper(t, release{})
	forged := s.record(0, "viewed")
	forged.Value = []byte("other")
	testkit.Exec(t, s.db, "grant all on all tables in schema millrace to public") // for the dead letter's record
	testkit.Produce(t, s.record(0, "viewed"), s.record(0, "viewed"), forged, s.record(6, "viewed"), s.record(12, "placed"))
	s.run()
	s.await("dead 1, done 1, skipped viewed open 2")
	require.Equal(t, []string{"duplicate 1", "mismatch 2"},
		testkit.Column[string](t, s.db, "select kind || ' ' || kafka_offset from millrace.inbox_duplicate order by 1"))
}

func TestNoOffsetPassesAnUnwrittenSkip(t *testing.T) {
	s := newSkipper(t, release{})
	s.service.CloseTimeout = time.Second
	rival := testkit.Begin(t, s.db)
	testkit.Exec(t, rival, "insert into millrace.inbox (consumer, event_id, state, topic, payload_hash) values ($1, 'e-2', 'done', '', '')", s.consumer)
	s.send(1, "viewed", "viewed", "placed")
	p := s.run()
	s.await("done 5, skipped viewed open 10")
	require.NoError(t, p.Close())
	commits, err := testkit.Admin(t).FetchOffsets(t.Context(), s.consumer)
	require.NoError(t, err)
	require.EqualValues(testkit.Promise(t), 2, commits[s.topic][0].At)

	require.NoError(t, rival.Rollback())
	s.run()
	s.await("done 6, skipped viewed open 12")
}

func TestOrderSurvivesNacksAroundSkips(t *testing.T) {
	alsoInSlices(t, func(s *skipper) {
		_, stop := s.start("placed", "refunded")
		stop()
		s.service.Subscriber.NackResendDelay = time.Millisecond
		s.outer = append(s.outer, func(h message.HandlerFunc) message.HandlerFunc {
			return func(msg *message.Message) ([]*message.Message, error) {
				switch rand.N(12) {
				case 0:
					return nil, context.Canceled
				case 1:
					defer msg.Nack()
				case 2, 3:
					ctx, cancel := context.WithTimeout(msg.Context(), rand.N(5*time.Millisecond))
					defer cancel()
					msg.SetContext(ctx)
				}
				return h(msg)
			}
		})
		s.send(5, "viewed", "viewed", "placed")
		s.send(3, "viewed", "refunded", "refunded", "placed")
		p := s.run()
		s.await("blocked 60, done 30, parked 6, skipped viewed open 66")
		require.NoError(s, p.Close())
		s.start("placed", "refunded")
		s.await("done 84, skipped viewed open 78")
		s.requireEffects(84, "true")
	})
}

func TestRouterMiddlewareSeesEachSkipOnce(t *testing.T) {
	s := newSkipper(t, release{})
	var oneAtATime sync.Mutex
	var seen atomic.Int64
	s.outer = append(s.outer, func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			oneAtATime.Lock()
			defer oneAtATime.Unlock()
			seen.Add(1)
			msg.Metadata[event.TypeKey] = strings.ToLower(msg.Metadata[event.TypeKey])
			return h(msg)
		}
	})
	s.send(5, "VIEWED", "VIEWED", "PLACED")
	s.run()
	s.await("done 30, skipped viewed open 60")
	s.requireEffects(30, "true")
	require.EqualValues(t, 90, seen.Load())
}

func TestAPausedConsumerSkipsNothing(t *testing.T) {
	s := newSkipper(t, release{})
	testkit.Exec(t, s.db, "insert into millrace.inbox_pause (consumer, actor, reason) values ($1, 'ann', 'a test')", s.consumer)
	arrived := make(chan bool, releaseKeys)
	s.outer = append(s.outer, func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			arrived <- true
			return h(msg)
		}
	})
	s.send(1, "viewed")
	p := s.run()
	testkit.Receive(t, arrived)
	require.NoError(t, p.Close()) // it would write the gathered skips
	require.Zero(t, testkit.Scan[int](t, s.db, "select count(*) from millrace.inbox"))
}

func TestAShutdownLosesNoEventBehindMiddlewareThatCopies(t *testing.T) {
	s := newSkipper(t, release{})
	arrived := make(chan struct{}, 1)
	s.outer = []message.HandlerMiddleware{func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) { return h(msg.CopyWithContext()) }
	}}
	s.config.Middleware = []message.HandlerMiddleware{func(message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			arrived <- struct{}{}
			<-event.Stopping(msg.Context())
			return nil, errors.New("try again")
		}
	}}
	p := s.run()
	testkit.Produce(t, s.record(0, "placed"), s.record(releaseKeys, "placed"))
	testkit.Receive(t, arrived)
	require.NoError(t, p.Close())

	applied := make(chan string, 2)
	s.config.Middleware = nil
	s.service.OnApplied = func(_ string, msg *message.Message) { applied <- string(msg.Payload) }
	s.run()
	require.Equal(testkit.Promise(t), "0", testkit.Receive(t, applied))
}
