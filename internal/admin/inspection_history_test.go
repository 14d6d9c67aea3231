package admin_test

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/admin/inspection"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/router"
)

func TestAHistoryCountsRounds(t *testing.T) {
	db, source := testkit.Migrated(t), gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil)
	r, err := router.New(db, router.Config{
		ConsumeOnly: true, ReplayInterval: 10 * time.Millisecond, SubscriberConstructor: func(_, _ string) (message.Subscriber, error) { return source, nil },
	}, nil)
	require.NoError(t, err)
	busy := errors.New("busy")
	soon := event.RetryAfter(busy, time.Millisecond)
	cases := map[string]struct {
		results []error
		want    string
	}{
		"at once": {[]error{nil}, `^done: attempts 1$`},
		"refused": {[]error{event.Permanent(busy)}, `^dead: attempts 1, deaths 1,`},
		"late":    {[]error{soon, soon, soon, nil}, `^done: attempts 1, rounds 3$`},
		"dead":    {[]error{soon, event.Permanent(busy)}, `^dead: attempts 1, rounds 1,`},
		"waiting": {[]error{soon, soon, event.RetryAfter(busy, time.Hour)}, `^parked: rounds 2,`},
	}
	for name, c := range cases {
		var calls atomic.Int32
		require.NoError(t, r.Handle(name, "orders", func(*message.Message) error { return c.results[calls.Add(1)-1] }))
	}
	require.NoError(t, source.Publish("orders", event.New("x", nil, event.WithID("e"))))
	ended := make(chan error, 1)
	go func() { ended <- r.Run(t.Context()) }()
	t.Cleanup(func() { require.NoError(t, <-ended) })
	require.Eventually(t, func() bool {
		return testkit.Scan[int](t, db, "select count(*) from millrace.inbox where state <> 'parked' or due_at > now() + interval '30 min'") == len(cases)
	}, time.Minute, 10*time.Millisecond)

	history, err := inspection.ReadHistory(t.Context(), db, "millrace", "e")
	require.NoError(t, err)
	results := map[string]string{}
	for _, step := range history.Steps {
		if step.What != "received" {
			results[step.Consumer] = step.What + ": " + step.Details()
		}
	}
	for name, c := range cases {
		require.Regexp(t, c.want, results[name], name)
	}

	testkit.Exec(t, db, `delete from millrace.inbox where consumer <> 'refused';
		update millrace.inbox set state = 'done', payload = null, headers = null, error_class = null, last_error = null, updated_at = now()`)
	history, err = inspection.ReadHistory(t.Context(), db, "millrace", "e")
	require.NoError(t, err)
	require.Len(t, history.Steps, 3)
	require.Equal(t, "failed, permanent: busy", history.Steps[1].What+", "+history.Steps[1].Details(), "the error outlives a replay")
}

func TestAHistoryNamesTheLog(t *testing.T) {
	db := testkit.Migrated(t)
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic) values ('e', 'orders');
		insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version)
		select shard, position >> 10, array[position], '{-1}', '{-1}', '{1}', 1 from millrace.outbox`)
	for _, c := range []struct{ change, source string }{
		{"delete from millrace.outbox_carrier", "broker"},
		{"select millrace.require_broker('postgres')", "log"},
		{"update millrace.outbox_carrier set broker = 'outside', log_closed_at = now()", "log"},
	} {
		testkit.Exec(t, db, c.change)
		history, err := inspection.ReadHistory(t.Context(), db, "millrace", "e")
		require.NoError(t, err, c.change)
		require.Equal(t, c.source, history.Steps[len(history.Steps)-1].Source, c.change)
	}
}

func TestAStuckEventWithoutAnErrorNamesWhatToSearchTheLogFor(t *testing.T) {
	db := testkit.Migrated(t)
	testkit.Exec(t, db, `insert into millrace.inbox_stuck
		       (consumer, event_id, subscription, message_uuid, topic, payload_hash, state, since, last_error, lease_until)
		select id, id, gen_random_uuid(), 'm-1', 'orders', sha256(''), 'nacked', now(), error, now() + interval '1 hour'
		  from (values ('silent', null), ('noted', 'busy')) v(id, error)`)
	for id, want := range map[string]string{
		"silent": "orders, nacked, the service's log has the error, message UUID m-1",
		"noted":  "orders, nacked: busy",
	} {
		history, err := inspection.ReadHistory(t.Context(), db, "millrace", id)
		require.NoError(t, err)
		require.Len(t, history.Steps, 1)
		require.Equal(t, want, history.Steps[0].Details())
	}
}
