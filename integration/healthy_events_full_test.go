//go:build full

package integration_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/outbox"
)

// A slow broker tells its metadata but acknowledges nothing. A broker that is away answers nothing.
// With a scale of 300, a relay has the default 30 s after SIGTERM.
func TestRestartsDuringAnOutageBlameNoEvent(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 3)
	s.versions(50, 20)
	var away atomic.Bool
	var unanswered atomic.Int64
	broker := newProxy(t, s.brokers, func(key kmsg.Key, _ int) verdict {
		if away.Load() || key == kmsg.Produce {
			unanswered.Add(1)
			return swallow
		}
		return pass
	})
	order := relayOrder{DSN: s.dsn, Brokers: broker.brokers(), CloseTimeout: time.Duration(scale(t)) * 100 * time.Millisecond}
	for round := range 18 { // six SIGKILLs with a slow broker, six without a broker, then six SIGTERMs with each in turn
		away.Store(round/6 == 1 || round/6 == 2 && round%2 == 0)
		before := unanswered.Load()
		cmd, _ := s.startProcess(relayVariable, order, func(string) {})
		relay := &child{cmd: cmd}
		s.await(func() bool { return unanswered.Load() > before })
		if round >= 12 {
			relay.signal(s, syscall.SIGTERM)
			s.await(func() bool {
				return s.count("select count(*) from millrace.outbox_relay where name like '%:' || $1", fmt.Sprint(cmd.Process.Pid)) == 0
			})
		} else if !away.Load() {
			s.await(func() bool { return s.count("select count(suspect) from millrace.outbox_shard") == 0 })
		}
		_ = cmd.Process.Kill() // after SIGTERM it may have ended by itself
		testkit.Exec(t, s.db, "update millrace.outbox_relay set lease_until = millrace.clock()")
		require.Zero(t, s.count("select count(*) from millrace.outbox_parked"), "round %d", round)
	}
	s.relay(s.producer(kafka.PublisherConfig{}), quick())
	s.awaitFor(3*patience, func() bool { return s.count("select count(*) from millrace.outbox_receipt") == 1000 })
	require.Equal(t, []string{"1"}, s.column("select distinct attempts::text from millrace.outbox_receipt"))
	require.Len(testkit.Promise(t), testkit.FirstCopies(s.wire()), 1000)
	requireAscending(t, s.wire())
}

func TestThousandsOfRefusedEventsDoNotStopThoseBehindThem(t *testing.T) {
	for by, limit := range map[string]int{"the publisher": 4096, "the broker": transport.DefaultMaxMessageBytes} {
		t.Run("refused by "+by, func(t *testing.T) {
			s := newSystem(t, 1)
			s.topic += "-small"
			s.administer(func(ctx context.Context, admin *kadm.Client) error {
				_, err := admin.CreateTopic(ctx, 3, 1, map[string]*string{"max.message.bytes": new("4096")}, s.topic)
				return err
			})
			testkit.Exec(t, s.db, `insert into millrace.outbox (event_id, topic, partition_key, payload)
				select 'large-' || n, $1, n, repeat('x', 5000)::bytea from generate_series(1, 2001) n`, s.topic)
			messages, ids := orderEvents(1000)
			s.publish(s.topic, messages...)
			began := time.Now()
			f := s.relay(s.producer(kafka.PublisherConfig{MaxMessageBytes: limit}), outbox.SubscriberConfig{})
			s.await(func() bool { return f.Stats().Sent == 1000 })
			t.Logf("the good events were sent after %s", time.Since(began))
			s.await(func() bool { return s.count("select count(*) from millrace.outbox_parked") == 2001 })
			s.requireSent(ids)
		})
	}
}

func TestThousandsOfMissingTopicsDoNotStopAHealthyOne(t *testing.T) {
	s := newSystem(t, 3)
	f := s.relay(s.producer(kafka.PublisherConfig{}), outbox.SubscriberConfig{PollInterval: 20 * time.Millisecond})
	for round, missing := range []int{0, 1000, 10_000} {
		began := time.Now()
		testkit.Exec(t, s.db, `insert into millrace.outbox (event_id, topic)
			select gen_random_uuid(), $1::text || '-' || n from generate_series(1, $2::int) n`, s.topic, missing)
		const lanes = "select count(distinct topic) from millrace.outbox_lane"
		for least := 1000; least < missing; least += 1000 { // a busy machine needs more than one wait for all of them
			s.await(func() bool { return s.count(lanes) >= least })
		}
		s.await(func() bool { return s.count(lanes) == missing })
		held := time.Since(began)
		testkit.Exec(t, s.db, `insert into millrace.outbox (event_id, topic) select gen_random_uuid(), $1 from generate_series(1, 20000)`, s.topic)
		began = time.Now()
		s.await(func() bool { return f.Stats().Sent == int64(round+1)*20_000 })
		t.Logf("%d topics were held after %s; then 20,000 events took %s", missing, held, time.Since(began))
	}
}
