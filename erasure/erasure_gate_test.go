//go:build gate

package erasure_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/erasure"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

func (r *rig) await(want, query string) {
	r.Helper()
	require.Eventually(r, func() bool { return r.text(query) == want }, time.Minute, 10*time.Millisecond, query)
}

// consume runs a relay and a consumer until the test ends. The handler notes its effect in a table, and refuses events of type bad.
func (r *rig) consume(consumer, topic string) *pipeline.Pipeline {
	r.Helper()
	p, err := pipeline.New(r.db, pipeline.Config{Brokers: testkit.Kafka(r)}, nil)
	require.NoError(r, err)
	require.NoError(r, p.Handle(consumer, topic, func(msg *message.Message) error {
		if msg.Metadata[event.TypeKey] == "bad" {
			return event.Permanent(fmt.Errorf("cannot bill %s", msg.Payload))
		}
		tx, _ := event.TxFromContext(msg.Context())
		_, err := tx.ExecContext(msg.Context(), "insert into effect values ($1, $2)", consumer, msg.Metadata[event.IDKey])
		return err
	}))
	var running sync.WaitGroup
	running.Go(func() { _ = p.Run(context.Background()) }) // a failure shows as missing effects
	r.Cleanup(func() {
		require.NoError(r, p.Close())
		running.Wait()
	})
	return p
}

func (r *rig) ledger(purposes ...migrations.Purpose) *ledger.Ledger {
	r.Helper()
	db := testkit.Open(r.T, "postgres", testkit.As(r.T, r.dsn, purposes...))
	l, err := ledger.New(db, ledger.Config{Connection: kafka.Connection{Brokers: testkit.Kafka(r)}}, nil)
	require.NoError(r, err)
	return l
}

func TestAfterAnErasureTheLedgerBalancesAndNoRecordTakesEffectAgain(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	topic, billing, later := testkit.Topic(t, 1), testkit.Group(t), testkit.Group(t)
	testkit.MakeTopic(t, testkit.Kafka(t), topic+".dlq", 1)
	r.exec("create table effect (consumer text, event_id text)")
	p := r.consume(billing, topic)
	publish := func(id, eventType, customerID, name string, version int64) {
		require.NoError(t, outbox.InTx(t.Context(), r.db, func(ctx context.Context, _ *sql.Tx) error {
			msg := event.New(eventType, []byte(name), event.WithID(id), event.Aggregate("customer", customerID, version), event.Meta("name", name))
			msg.SetContext(ctx)
			return p.Outbox().Publish(topic, msg)
		}))
	}
	publish("done", "good", "42", secret, 1)
	publish("corrected", "bad", "42", secret, 2)
	publish("kept", "good", "43", other, 1)
	r.await("3", "select count(*) from millrace.inbox")
	_, err := r.store.Correct(t.Context(), inbox.Correction{
		Ref: inbox.Ref{Consumer: billing, EventID: "corrected"}, NewID: "dead", Payload: []byte(secret + "!"), Version: outbox.NextVersion,
	}, p.Outbox(), inbox.By{Actor: "ann", Reason: "asked by " + secret})
	require.NoError(t, err)
	r.await("6", "select count(*) from millrace.outbox_receipt")
	r.await("4", "select count(*) from millrace.inbox")
	operator, err := outbox.NewOperator(r.db, outbox.OperatorConfig{Actor: "ann"})
	require.NoError(t, err)
	pause := outbox.Pause{Topic: topic}
	require.NoError(t, operator.Pause(t.Context(), pause, false))
	publish("unsent", "good", "42", secret, 4)

	require.Len(t, r.erase(discarding(customer)).EventIDs, 6)
	require.NoError(t, operator.Resume(t.Context(), pause, false))
	publish("next", "good", "42", other, 5)
	r.await("1", "select count(*) from effect where event_id = 'next'")

	client := testkit.Client(t)
	records := testkit.ReadTopic(t, topic)
	require.Len(testkit.Promise(t), records, 5, "the unsent event stays unsent")
	require.NoError(t, client.ProduceSync(t.Context(), records...).FirstErr())
	r.consume(later, topic)
	r.await("13", "select count(*) from millrace.inbox_duplicate where kind = 'duplicate'")
	require.Equal(testkit.Promise(t), "done kept kept next next", r.text("select string_agg(event_id, ' ' order by event_id) from effect"))
	require.Empty(t, r.holders(secret))

	report, err := r.ledger(migrations.Reconcile).Run(t.Context())
	require.NoError(t, err)
	require.True(t, report.Balanced, "%+v", report)
	require.Zero(t, report.AnomaliesTotal)

	rebuilt, err := r.ledger(migrations.Operator).Refill(t.Context(), ledger.RefillRequest{Consumer: "rebuilt", Topic: topic, New: true, By: by})
	require.NoError(t, err)
	require.Equal(t, []int64{2, 3}, []int64{rebuilt.Refilled, rebuilt.Erased})
	require.Equal(t, inbox.Duplicate, r.handle(delivery("rebuilt", "done")))
}

type noPublisher struct{}

func (noPublisher) Produce(_ context.Context, _ string, _ uint64, _ []*message.Message, onResult func(int, event.Receipt, error)) {
	onResult(0, event.Receipt{}, errors.New("an erased event is sent"))
}

func TestRepairSkipsAndCountsAnErasedEvent(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.exec(`insert into millrace.outbox (event_id, topic, payload) values ('lost', $1, $2)`, testkit.Topic(t, 1), []byte(secret))
	r.send()
	l := r.ledger(migrations.Reconcile)
	_, err := l.Run(t.Context())
	require.NoError(t, err)
	r.erase(erasure.Request{EventIDs: []string{"lost"}})

	report, err := l.Repair(t.Context(), noPublisher{}, ledger.RepairRequest{By: by})
	require.NoError(t, err)
	require.EqualValues(t, 1, report.Skipped)
	require.Equal(t, "erased", r.text("select detail from millrace.ledger_resend"))
}

// The counters of the transaction are read by a trigger on the audit, which an erasure writes last.
func TestErasureReadsNoOrdinaryEventOfOtherAggregates(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.write("e", "42", secret)
	r.send()
	r.exec(`insert into millrace.outbox (event_id, topic, aggregate_type, aggregate_id, aggregate_version, payload)
		select 'other-' || n, 'customers', 'customer', 'other-' || n, 1, 'x' from generate_series(1, 10000) n`)
	r.exec(`insert into millrace.inbox (consumer, event_id, state, topic, payload_hash) select 'billing', event_id, 'done', topic, 'h' from millrace.outbox`)
	r.exec(`insert into millrace.external_effect select 'billing', event_id, 'mail', 'k', 'done', 'x' from millrace.outbox`)
	r.exec(`create table was_read (name text, rows bigint);
		create function note() returns trigger language plpgsql security definer as $$ begin
		  insert into public.was_read select relname, pg_stat_get_xact_tuples_returned(oid) from pg_class where relnamespace = 'millrace'::regnamespace;
		  return null;
		end $$;
		create trigger note after insert on millrace.audit execute function note()`)
	for _, statistics := range []string{"select", "analyze"} {
		r.exec(statistics)
		r.erase(customer)
		r.erase(erasure.Request{EventIDs: []string{"e"}})
		require.NotEqual(t, "0", r.text("select max(rows) from was_read"))
		require.Empty(t, strings.TrimSpace(r.text("select coalesce(string_agg(name || ' ' || rows, ', '), '') from was_read where rows > 1000")), statistics)
	}
}
