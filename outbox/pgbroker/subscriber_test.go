package pgbroker_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/database/eventlog"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/outbox/pgbroker"
)

func TestANackedEventComesAgainUnchanged(t *testing.T) {
	s := newSystem(t)
	s.send("a1", "a2")
	r := s.read(billing)
	first := r.hold("a1")
	first.Metadata.Set("touched", "yes")
	first.Nack()
	again := r.hold("a1")
	require.Equal(t, "a1", string(again.Payload))
	require.NotContains(t, again.Metadata, "touched")
	d, _ := event.DeliveryFromContext(again.Context())
	sent := testkit.Scan[time.Time](t, s.db, `select min(at) from millrace.outbox_log`)
	require.WithinDuration(t, sent, d.Timestamp, 0)
	require.Equal(t, event.Delivery{Topic: "orders", Partition: -1, Offset: -1, Key: []byte("a"), Timestamp: d.Timestamp}, d)
}

func TestAnAppendWakesAnotherProcess(t *testing.T) {
	s := newSystem(t)
	s.send("a1")
	r := s.read(pgbroker.SubscriberConfig{Consumer: "billing", Lease: time.Hour, SaveInterval: time.Hour})
	r.gets("a1")
	s.await(`exists (select from pg_stat_activity where datname = current_database() and query like 'listen%outbox_log%' and state = 'idle')`)
	s.send("a2")
	r.gets("a2")
}

func TestAnOpenTransactionStopsNothing(t *testing.T) {
	testkit.AsInReadme(t)
	s := newSystem(t)
	r, open := s.read(billing), testkit.Begin(t, s.db)
	s.write(open, "a1")
	s.send("b1")
	r.gets("b1")
	require.NoError(t, open.Commit())
	s.send()
	r.gets("a1")
}

func TestAFailoverThatReusesNumbersLosesNothing(t *testing.T) {
	testkit.AsInReadme(t)
	s := newSystem(t)
	readers := []reader{s.read(billing), s.read(pgbroker.SubscriberConfig{})}
	s.send("a1")
	s.send("a2", "a3")
	for _, r := range readers {
		r.gets("a1", "a2", "a3")
		r.awaitHandled(3)
	}
	// The promoted standby has had only the first append, and has gone on.
	tx := testkit.Begin(t, s.db)
	testkit.Exec(t, tx, `lock table millrace.inbox_cursor; update millrace.inbox_cursor set next = 1;
		delete from millrace.outbox_log where first > 0; update millrace.incarnation set id = default`)
	for _, id := range numbered("b", 3) {
		s.write(tx, id)
		testkit.Exec(t, tx, appendOne, id, nil)
	}
	require.NoError(t, tx.Commit())
	for _, r := range readers {
		r.gets(numbered("b", 3)...)
	}
}

func TestAReusedIDKeepsItsOwnPlace(t *testing.T) {
	s := newSystem(t)
	s.send("a1", "a2")
	testkit.Exec(t, s.db, `delete from millrace.outbox where event_id = 'a1'`)
	s.send("a1")
	s.read(billing).gets("a2", "a1")
}

func TestAReadThatFailsIsUnhealthyAndRepeated(t *testing.T) {
	s := newSystem(t)
	s.send("a1")
	testkit.Exec(t, s.db, `alter function millrace.read_log rename to hidden`)
	r := s.read(billing)
	require.ErrorContains(t, r.awaitTrouble(), "read_log")
	testkit.Exec(t, s.db, `alter function millrace.hidden rename to read_log`)
	r.gets("a1")
	require.NoError(t, r.Health())
}

func TestValidateNamesEveryBadField(t *testing.T) {
	t.Parallel()
	require.Regexp(t, "(?s)Parallelism.*MaxInFlight.*Lease", pgbroker.SubscriberConfig{Parallelism: -1, MaxInFlight: -1, Lease: 10}.Validate())
	require.Regexp(t, "(?s)Schema.*DirectURL", pgbroker.Config{Schema: "A b", DirectURL: "postgres://h:port"}.Validate())
}

func TestAProcessHasThePermitWhileItReadsTheTopic(t *testing.T) {
	s := newSystem(t)
	s.send("a1")
	subscriber, permit := s.subscriber(pgbroker.SubscriberConfig{Consumer: "billing", Parallelism: 1}), transport.NewTopicPermit()
	messages, err := transport.Consumer{TopicPermit: permit}.Subscribe(t.Context(), subscriber, "orders")
	require.NoError(t, err)
	testkit.Receive(t, messages).Ack()
	require.Equal(t, transport.PermitState{Applies: true}, permit.State())
	require.NoError(t, subscriber.Close())
	require.True(t, permit.State().Away)
}

func TestBinaryMetadataArrivesAsItWasPublished(t *testing.T) {
	s := newSystem(t)
	testkit.Exec(t, s.db, `insert into millrace.outbox (event_id, topic, metadata)
		values ('a1', 'orders', '{"schema": "base64:/w==", "millrace_base64": "[\"schema\"]"}')`)
	s.send()
	require.Equal(t, "\xff", testkit.Receive(t, s.read(billing).messages).Metadata["schema"])
}

func TestCloseHandsOverAtTheFirstUnfinishedEvent(t *testing.T) {
	s := newSystem(t)
	config := pgbroker.SubscriberConfig{Consumer: "billing", Lease: time.Hour}
	s.send("a1", "a2")
	first := s.read(config)
	first.gets("a1")
	first.hold("a2")
	config.Parallelism = 1
	second := s.read(config)
	s.send("b1")
	first.gets("b1")
	first.awaitHandled(1)
	lags, err := eventlog.Lags(t.Context(), s.db, "millrace")
	require.NoError(t, err)
	require.EqualValues(t, 2, lags[0].Events)
	require.Positive(t, lags[0].Age)
	require.NotEmpty(t, lags[0].Reader)
	require.Empty(t, second.Stats())
	require.NoError(t, second.Health())

	require.NoError(t, first.Close())
	second.gets("a2", "b1")
	_, err = first.Subscribe(t.Context(), "orders")
	require.ErrorIs(t, err, pgbroker.ErrClosed)
}

// The clock was set back, or an import took milliseconds for seconds.
func TestAWrongTimeHidesNoEvent(t *testing.T) {
	s := newSystem(t)
	times := []string{"now() + '1 hour'", "'2400-01-01'", "to_timestamp(1.8e12)", "'infinity'", "'-infinity'", "now()"}
	ids := numbered("a", len(times))
	for i, id := range ids {
		s.write(s.db, id)
		testkit.Exec(t, s.db, `update millrace.outbox set created_at = `+times[i]+` where event_id = $1`, id)
		s.send()
	}
	s.read(billing).gets(ids...)
}

func TestAnEmptiedLogContinuesAfterTheCursors(t *testing.T) {
	s := newSystem(t)
	s.send("a1", "a2")
	r := s.read(billing)
	r.gets("a1", "a2")
	r.awaitHandled(2)
	testkit.Exec(t, s.db, `delete from millrace.outbox_log`)
	s.send("a3")
	r.gets("a3")
}
