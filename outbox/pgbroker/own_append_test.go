package pgbroker_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/outbox/pgbroker"
)

// appendBehindTheRelay appends b1 without a notification. The relay leaves that event alone, because it is not due.
const appendBehindTheRelay = `insert into millrace.outbox (event_id, topic, partition_key, deliver_at) values ('b1', 'orders', 'b', now() + '1 day');
	select millrace.append_log('orders', '{b1}', 1, millrace.clock(), false, millrace.anchor())`

// process has a relay and subscribers on one Broker. Its database counts the reads of the log.
type process struct {
	system
	*pgbroker.Publisher
	shared    *pgbroker.Broker
	between   atomic.Pointer[string] // a statement that runs once between the relay's read and its append
	spoils    atomic.Bool            // Produce overwrites the payloads
	events    int
	stopRelay func()
}

func newProcess(t *testing.T) *process {
	p := &process{system: newSystem(t)}
	testkit.Exec(t, p.db, `create sequence reads; alter function millrace.read_log rename to uncounted;
		create function millrace.read_log(text, bigint, integer, bigint, text)
		returns table (number bigint, sent_at timestamptz, edits jsonb, event millrace.outbox) language sql
		as $$ select nextval('public.reads'); select * from millrace.uncounted($1, $2, $3, $4, $5) $$`)
	var err error
	p.shared, err = pgbroker.New(p.db, pgbroker.Config{DirectURL: p.consumerDSN}, nil)
	require.NoError(t, err)
	p.Publisher = p.shared.Publisher()
	config := outbox.SubscriberConfig{Lease: 2 * time.Second, PollInterval: often, MinBackoff: often, MaxBackoff: often}
	relay, err := forwarder.NewForwarder(p.db, p, forwarder.Config{Outbox: config}, nil)
	require.NoError(t, err)
	p.stopRelay = testkit.Run(t, relay)
	return p
}

func (p *process) Produce(ctx context.Context, topic string, generation uint64, msgs []*message.Message, onResult func(int, event.Receipt, error)) {
	if statement := p.between.Swap(nil); statement != nil {
		if _, err := p.db.Exec(*statement); err != nil {
			p.Error(err)
		}
	}
	if p.spoils.Load() {
		for _, msg := range msgs {
			clear(msg.Payload)
		}
	}
	p.Publisher.Produce(ctx, topic, generation, msgs, onResult)
}

func (p *process) join(config pgbroker.SubscriberConfig) reader {
	config.CloseTimeout, config.Lease, config.SaveInterval = often, time.Hour, time.Hour
	subscriber, err := p.shared.NewSubscriber(config)
	require.NoError(p, err)
	p.Cleanup(func() { require.NoError(p, subscriber.Close()) })
	return p.subscribe(subscriber)
}

// withoutARead writes events until all readers get one without a read, and returns their messages. A slow answer causes a read.
func (p *process) withoutARead(readers ...reader) (msgs []*message.Message) {
	const readsSQL = `select last_value + is_called::int from reads`
	for range 100 {
		p.events++
		id, before := fmt.Sprint("a", p.events), testkit.Scan[int](p, p.db, readsSQL)
		p.write(p.db, id)
		msgs = nil
		for _, r := range readers {
			msg := r.hold(id)
			msg.Ack()
			msgs = append(msgs, msg)
		}
		if testkit.Scan[int](p, p.db, readsSQL) == before {
			return msgs
		}
	}
	require.FailNow(p, "each event was read back")
	return nil
}

func TestAReaderBesideTheRelayGetsTheSameWithoutARead(t *testing.T) {
	p := newProcess(t)
	msgs := p.withoutARead(p.join(billing), p.join(pgbroker.SubscriberConfig{}))
	other := p.join(pgbroker.SubscriberConfig{Consumer: "late"})
	other.gets(numbered("a", p.events-1)...)
	read := other.hold(msgs[0].UUID)
	want, _ := event.DeliveryFromContext(read.Context())
	for _, msg := range msgs {
		require.True(t, read.Equals(msg))
		got, _ := event.DeliveryFromContext(msg.Context())
		require.Equal(t, want, got)
		clear(msg.Payload) // the next reader has its own
	}
}

func TestAReaderBesideTheRelayGetsNoPayloadThatAWrapperOfThePublisherHasChanged(t *testing.T) {
	p := newProcess(t)
	p.spoils.Store(true)
	msg := p.withoutARead(p.join(billing))[0]
	require.Equal(t, msg.UUID, string(msg.Payload))
}

func TestAReaderBesideTheRelayGetsNoEventThatWentBeforeItsAppend(t *testing.T) {
	for name, statement := range map[string]string{
		"erased":  `update millrace.outbox set payload = null, metadata = '{"millrace_erased": {}}' where event_id = 'b1'`,
		"deleted": `delete from millrace.outbox where event_id = 'b1'`,
	} {
		t.Run(name, func(t *testing.T) {
			p := newProcess(t)
			r := p.join(billing)
			p.withoutARead(r)
			p.between.Store(&statement)
			p.write(p.db, "b1", "b2")
			r.gets("b2")
		})
	}
}

func TestAReaderBesideTheRelaySkipsNoAppendOfAnother(t *testing.T) {
	p := newProcess(t)
	r := p.join(billing)
	p.withoutARead(r)
	p.between.Store(new(appendBehindTheRelay))
	p.write(p.db, "b2")
	r.gets("b1", "b2")
}

func TestAReaderBesideTheRelayNoticesAFailover(t *testing.T) {
	p := newProcess(t)
	r := p.join(billing)
	p.withoutARead(r)
	testkit.Exec(t, p.db, `update millrace.incarnation set id = default`)
	p.write(p.db, "b1")
	testkit.Eventually(t, func() bool { return len(r.Stats()) == 0 }, time.Minute, often)
}

func (p *process) awaitListener(statement string) {
	p.Helper()
	p.await(`exists (select from pg_stat_activity where datname = current_database() and state = 'idle' and query like '` + statement + `%')`)
}

func TestAProcessListensAgainWhenItsRelayHasStopped(t *testing.T) {
	p := newProcess(t)
	r := p.join(billing)
	p.withoutARead(r)
	p.awaitListener("unlisten")
	p.stopRelay()
	p.awaitListener("listen")
	p.send("b1")
	r.gets("b1")
}

func TestAReaderFindsWhatWasAppendedWhileItsProcessDidNotListen(t *testing.T) {
	p := newProcess(t)
	r := p.join(billing)
	p.withoutARead(r)
	p.awaitListener("unlisten")
	testkit.Exec(t, p.db, appendBehindTheRelay)
	p.stopRelay()
	r.gets("b1")
}

func TestAProcessListensAgainWhenItSharesTheShards(t *testing.T) {
	p := newProcess(t)
	r := p.join(billing)
	p.withoutARead(r)
	p.awaitListener("unlisten")
	testkit.Run(t, p.relay())
	p.awaitListener("listen")
}
