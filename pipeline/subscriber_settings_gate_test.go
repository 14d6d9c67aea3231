//go:build gate

package pipeline_test

import (
	"errors"
	"fmt"
	"reflect"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

func TestEachSettingOfSubscriberWithWorksOrIsRefused(t *testing.T) {
	t.Parallel()
	failing := func(*message.Message) error { return errors.New("no credit") }
	once := &middleware.Retry{MaxRetries: middleware.NoRetries}
	refused := func(config handlers.ConsumerConfig, remedy string) func(*team) {
		return func(m *team) {
			_, err := m.p.SubscriberWith(m.name, config)
			require.ErrorContains(m.t, err, remedy)
			require.NoError(m.t, m.p.Health(m.t.Context()))
		}
	}
	skipsThePast := func(config func() handlers.ConsumerConfig) func(*team) {
		return func(m *team) {
			m.write("a")
			m.awaitTrue("select state = 'sent' from millrace.outbox_status")
			m.runWith(config(), nothing)
			m.awaitTrue("select count(*) > 0 from millrace.inbox_cursor")
			m.write("b")
			m.await(m.rows, "b done")
			require.Equal(m.t, "b done", m.rows())
		}
	}
	cases := map[string]func(m *team){
		"Retry": func(m *team) {
			m.runWith(handlers.ConsumerConfig{Retry: &middleware.Retry{MaxRetries: 5, InitialInterval: time.Millisecond}, Park: &middleware.Park{}}, failing)
			m.write("a")
			m.awaitTrue("select count(*) = 1 from millrace.inbox where state = 'dead' and attempts = 6 and rounds = 0")
		},
		"Park": func(m *team) {
			m.runWith(handlers.ConsumerConfig{Retry: once, Park: &middleware.Park{MaxRounds: 2, MinDelay: time.Millisecond}}, failing)
			m.write("a")
			m.awaitTrue("select count(*) = 1 from millrace.inbox where state = 'dead' and attempts = 3")
		},
		"StartNewest": skipsThePast(func() handlers.ConsumerConfig { return handlers.ConsumerConfig{StartNewest: true} }),
		"StartAt":     skipsThePast(func() handlers.ConsumerConfig { return handlers.ConsumerConfig{StartAt: time.Now()} }),
		"HandlerTimeout": func(m *team) {
			left := make(chan time.Duration, 1)
			m.runWith(handlers.ConsumerConfig{HandlerTimeout: time.Hour}, func(msg *message.Message) error {
				deadline, _ := msg.Context().Deadline()
				left <- time.Until(deadline)
				return nil
			})
			m.write("a")
			require.InDelta(m.t, 60, testkit.Receive(m.t, left).Minutes(), 5)
		},
		"Parallelism": func(m *team) {
			var running atomic.Int32
			entered, release := make(chan bool, 6), make(chan struct{})
			m.runWith(handlers.ConsumerConfig{Parallelism: 2}, func(*message.Message) error {
				assert.LessOrEqual(m.t, running.Add(1), int32(2), "over all topics")
				defer running.Add(-1)
				entered <- true
				<-release
				return nil
			}, "refunds")
			m.writeKeys(m.topic, "a", "b", "c")
			testkit.Receive(m.t, entered)
			testkit.Receive(m.t, entered)
			m.writeKeys("refunds", "d", "e", "f")
			m.await(m.metrics, `millrace_consumer_in_flight{consumer="billing",partition="0",topic="refunds"} 3`)
			close(release)
			m.await(m.rows, "a done, b done, c done, d done, e done, f done")
		},
		"Batch": func(m *team) {
			keys, transactions := make([]string, 200), make(chan string, 1000)
			for i := range keys {
				keys[i] = fmt.Sprint(i)
			}
			m.writeKeys(m.topic, keys...)
			m.runWith(handlers.ConsumerConfig{Batch: 20}, func(msg *message.Message) error {
				transactions <- inTx(m.t, msg, "select transaction_timestamp()::text || pg_backend_pid()")
				return nil
			})
			distinct := map[string]bool{}
			for range keys {
				distinct[testkit.Receive(m.t, transactions)] = true
			}
			require.Less(m.t, len(distinct), len(keys))
		},
		"Isolation": func(m *team) {
			level := make(chan string, 1)
			m.runWith(handlers.ConsumerConfig{Isolation: inbox.RepeatableRead}, func(msg *message.Message) error {
				level <- inTx(m.t, msg, "show transaction_isolation")
				return nil
			})
			m.write("a")
			require.Equal(m.t, "repeatable read", testkit.Receive(m.t, level))
		},
		"DebeziumRouter": func(m *team) {
			subscriber, err := m.p.SubscriberWith(m.name, handlers.ConsumerConfig{DebeziumRouter: true})
			require.NoError(m.t, err)
			router := message.NewDefaultRouter(nil)
			router.AddMiddleware(passing(func(msg *message.Message) *message.Message {
				msg.Metadata = message.Metadata{"id": "17"} // as the record of another service's table has it
				return msg
			}), m.p.Middleware)
			router.AddConsumerHandler("bill", m.topic, subscriber, nothing)
			testkit.Run(m.t, router)
			m.write("a")
			m.await(m.rows, "orders:17 done")
		},
		"Middleware": func(m *team) {
			seen := make(chan string, 1)
			m.runWith(handlers.ConsumerConfig{Middleware: []message.HandlerMiddleware{passing(func(msg *message.Message) *message.Message {
				seen <- inTx(m.t, msg, "select event_id from millrace.inbox")
				return msg
			})}}, nothing)
			m.write("a")
			require.Equal(m.t, "a", testkit.Receive(m.t, seen))
		},
		"NoTransaction": func(m *team) {
			hasTx := make(chan bool, 1)
			m.runWith(handlers.ConsumerConfig{NoTransaction: true}, func(msg *message.Message) error {
				_, ok := event.TxFromContext(msg.Context())
				hasTx <- ok
				return nil
			})
			m.write("a")
			require.False(m.t, testkit.Receive(m.t, hasTx))
			m.await(m.rows, "a done")
		},
		"Types": func(m *team) {
			m.runWith(handlers.ConsumerConfig{Types: []string{"order.paid"}}, failing)
			m.write("a")
			m.awaitTrue("select count(*) = 1 from millrace.inbox where state = 'done' and unrouted_type = 'x'")
		},
		"RateLimit":              refused(handlers.ConsumerConfig{RateLimit: handlers.RateLimit{Events: 1}}, "add Watermill's Throttle"),
		"NoCircuitBreaker":       refused(handlers.ConsumerConfig{NoCircuitBreaker: true}, "needs Consume"),
		"IdempotencyKeyLifetime": refused(handlers.ConsumerConfig{IdempotencyKeyLifetime: time.Hour}, "needs Consume"),
	}
	for field := range reflect.TypeFor[handlers.ConsumerConfig]().Fields() {
		if !field.IsExported() {
			continue
		}
		t.Run(field.Name, func(t *testing.T) {
			t.Parallel()
			require.Contains(t, cases, field.Name)
			m := newTeam(t)
			m.await(func() string { return fmt.Sprint(m.p.Health(t.Context())) }, "<nil>")
			cases[field.Name](m)
		})
	}
}
