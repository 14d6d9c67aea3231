package middleware_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"github.com/ThreeDotsLabs/watermill/message"
	wmmiddleware "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

func TestPoisonedKeysAreThoseOfWatermill(t *testing.T) {
	require.Equal(t, wmmiddleware.ReasonForPoisonedKey, middleware.ReasonPoisonedKey)
	require.Equal(t, wmmiddleware.PoisonedTopicKey, middleware.TopicPoisonedKey)
	require.Equal(t, wmmiddleware.PoisonedHandlerKey, middleware.HandlerPoisonedKey)
	require.Equal(t, wmmiddleware.PoisonedSubscriberKey, middleware.SubscriberPoisonedKey)
}

func TestHostileErrorTextCannotKeepAnEventFromBecomingADeadLetter(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.router(r.chain(), map[string]message.NoPublishHandlerFunc{"projection": func(*message.Message) error {
		return event.Permanent(errors.New(strings.Repeat("stack\x00\xff\xfe\n\u202e\t", 200_000)))
	}})
	payload := []byte(strings.Repeat("x", 1_048_588-1024-100))
	msg := event.New("order.paid", payload, event.WithID("big"))
	r.deliver(r.at(msg, event.Delivery{Topic: "orders", Partition: 1, Offset: 1_000_000, Key: []byte("4711")}))

	dead, published := r.dead(), r.published()
	require.Len(t, dead, 1)
	require.Equal(t, payload, dead[0].Payload)
	require.LessOrEqual(t, len(dead[0].LastError), 4<<10)
	require.Len(t, published, 1, "a record near the broker's limit has room for the headers")
	require.Equal(t, payload, published[0].payload)
	reason := published[0].metadata[middleware.ReasonPoisonedKey]
	for _, text := range []string{dead[0].LastError, reason} {
		require.True(t, utf8.ValidString(text))
		require.False(t, strings.ContainsFunc(text, unicode.IsControl))
		require.Contains(t, text, `stack\x00\xff\xfe\n\u202e\t`)
	}
}

func TestARecordThatCannotBePublishedDoesNotKeepAnEventFromBecomingADeadLetter(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.router(r.chain(), map[string]message.NoPublishHandlerFunc{"projection": func(*message.Message) error {
		return event.Permanent(errFailed)
	}})
	r.deliver(event.New("order.paid", make([]byte, 1_100_000)))
	require.Len(t, r.dead(), 1)
	require.Empty(t, r.published())
}

func TestStrangeMetadataCannotKeepAnEventFromBecomingADeadLetter(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	var calls atomicCounter
	r.router(r.chain(), map[string]message.NoPublishHandlerFunc{"projection": failing(&calls)})
	for _, attribute := range []event.Attribute{
		event.WithID(strings.Repeat("x", 300)), event.WithID("a\x00b"), event.WithID("a\xffb"), event.WithID(strings.Repeat("y", 255)),
		event.Meta(event.VersionKey, "one"), event.Meta(event.KindKey, "wish"), event.Meta(event.AggregateVersionKey, "-1"),
		event.Meta("event_type", strings.Repeat("t", 300)), event.Meta(event.TenantKey, strings.Repeat("t", 300)),
		event.Meta("", "empty name"), event.Meta("_watermill_message_uuid", "x"), event.PartitionKey("\xff"),
		event.Meta(event.OriginalIDKey, "another"), event.Meta("\xff", "\x00"),
	} {
		r.deliver(event.New("order.paid", []byte("{}"), attribute))
	}
	require.Len(t, r.dead(), 14)
	require.Len(t, r.published(), 14)
	for _, row := range r.published() {
		require.NoError(t, naming.ValidateID(row.id))
	}
}

func TestErrorTextsHoldNoRowData(t *testing.T) {
	t.Parallel()
	const canary = "canary-4711"
	queries := map[string]string{
		"unique":      "insert into secret values ('" + canary + "'), ('" + canary + "')",
		"check":       "insert into secret values ('" + canary + "x'), ('')",
		"syntax":      "select '" + canary + "'::int",
		"raised":      "do $$ begin raise exception 'refused %', '" + canary + "'; end $$",
		"undefined":   `select "` + canary + `" from secret`,
		"raised name": "do $$ begin raise undefined_column using message = 'refused " + canary + "'; end $$",
		"statement":   "select 1 '" + canary + "'",
		"column":      "select colour from secret",
		"foreign key": "insert into child values ('" + canary + "')",
	}
	for _, driver := range drivers {
		t.Run(driver, func(t *testing.T) {
			r := newRig(t)
			testkit.Exec(t, r.db, `create table secret (word text constraint secret_key unique check (word <> ''));
				create table child (word text constraint child_fkey references secret (word))`)
			chain := r.chain()
			chain[len(chain)-1] = middleware.Dedup{DB: testkit.Open(t, driver, r.dsn)}.Middleware
			r.router(chain, map[string]message.NoPublishHandlerFunc{"projection": func(msg *message.Message) error {
				tx, _ := event.TxFromContext(msg.Context())
				_, err := tx.ExecContext(msg.Context(), queries[msg.Metadata[event.IDKey]])
				return fmt.Errorf("apply order: %w", err)
			}})
			for name := range queries {
				r.deliver(event.New("order.paid", nil, event.WithID(name)))
				d, err := r.store.Show(t.Context(), "projection", name)
				require.NoError(t, err)
				require.Contains(t, d.LastError, "apply order: database error ")
				for _, text := range []string{d.FirstError, d.LastError, d.Stack} {
					require.NotContains(t, text, canary)
				}
			}
			d, err := r.store.Show(t.Context(), "projection", "unique")
			require.NoError(t, err)
			require.Contains(t, d.LastError, `database error 23505 unique_violation table "secret" constraint "secret_key"`)
			d, err = r.store.Show(t.Context(), "projection", "column")
			require.NoError(t, err)
			require.Equal(t, `apply order: database error 42703 undefined_column: column "colour" does not exist`, d.LastError)
			for _, row := range r.published() {
				require.NotContains(t, row.metadata[middleware.ReasonPoisonedKey], canary)
			}
		})
	}
}

func TestDeadLettersAlwaysHaveATopicKafkaAccepts(t *testing.T) {
	published := &recorder{}
	handle := middleware.DeadLetter{Publisher: published, Consumer: "projection"}.Middleware(
		func(*message.Message) ([]*message.Message, error) { return nil, errFailed })
	topics := []string{"orders", "orders/new", "orders new", strings.Repeat("a", 249), strings.Repeat("a", 248) + "b", "", "ümlaut"}
	for _, topic := range topics {
		msg := event.New("order.paid", nil)
		msg.SetContext(event.ContextWithDelivery(context.Background(), event.Delivery{Topic: topic}))
		_, err := handle(msg)
		require.NoError(t, err)
	}
	distinct := map[string]bool{}
	for _, topic := range published.topics {
		require.NoError(t, naming.ValidateTopic(topic))
		distinct[topic] = true
	}
	require.Len(t, distinct, len(topics))
	require.Equal(t, "orders.dlq", published.topics[0])
}

func TestARecordIDThatIsTakenDoesNotHoldUpTheDeadLetter(t *testing.T) {
	t.Parallel()
	for _, driver := range drivers {
		t.Run(driver, func(t *testing.T) {
			r := newRig(t)
			die := func(consumer, id string) {
				t.Helper()
				dead := middleware.DeadLetter{DB: testkit.Open(t, driver, r.dsn), Consumer: consumer, Publisher: r.outbox}
				msg := event.New("order.paid", []byte("of "+consumer), event.WithID(id))
				_, err := dead.Middleware(func(*message.Message) ([]*message.Message, error) { return nil, errFailed })(msg)
				require.NoError(t, err)
			}
			die("a", "b:c")
			die("a:b", "c")
			testkit.Exec(t, r.db, "delete from millrace.inbox where consumer = 'a'")
			die("a", "b:c")

			require.Len(t, r.dead(), 2)
			published := r.published()
			require.Len(t, published, 3, "every dead letter has a record")
			require.Equal(t, "dlq:a:b:c:1", published[0].id)
			require.Regexp(t, `^dlq:a:b:[0-9a-f-]{36}:1$`, published[1].id)
			require.Regexp(t, `^dlq:a:[0-9a-f-]{36}:1$`, published[2].id)
			for i, original := range []string{"b:c", "c", "b:c"} {
				require.Equal(t, original, published[i].metadata[event.OriginalIDKey])
				require.Equal(t, []byte("of "+published[i].metadata[middleware.ConsumerPoisonedKey]), published[i].payload)
			}
		})
	}
}

// lastRecord returns the newest dead-letter record in the outbox.
func (r *rig) lastRecord() *message.Message {
	published := r.published()
	row := published[len(published)-1]
	record := message.NewMessage(row.id, row.payload)
	record.Metadata = row.metadata
	record.Metadata[event.IDKey] = row.id
	return record
}

func TestADeadLetterPutBackOnItsTopicTakesEffectOnceForEachConsumer(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	failure := event.Permanent(errFailed)
	var seen message.Metadata
	mails := r.consumer(middleware.DeadLetter{Consumer: "mails"}, write)
	bills := r.consumer(middleware.DeadLetter{Consumer: "bills", Publisher: r.outbox, Park: middleware.Park{MaxRounds: 3}},
		func(msg *message.Message) error {
			seen = msg.Metadata
			return errors.Join(write(msg), failure)
		})
	both := func(msg *message.Message) { mails("orders", msg); bills("orders", msg) }
	both(event.New("order.paid", []byte("{}"), event.WithID("e-1"), event.Aggregate("order", "o-1", 7), event.Meta("raw", "\xff")))

	failure = errFailed
	both(r.lastRecord())
	require.Equal(t, 1, r.effects(), "a duplicate for the consumer that was done")
	require.Len(t, r.dead(), 1)
	require.Equal(t, "dlq:bills:e-1:2", r.lastRecord().UUID)

	failure = nil
	both(r.lastRecord())
	both(r.lastRecord())
	require.Equal(testkit.Promise(t), 2, r.effects())
	require.Subset(t, seen, map[string]string{event.IDKey: "e-1", event.AggregateVersionKey: "7", "raw": "\xff"})
	require.ErrorIs(t, r.store.Replay(t.Context(), "bills", "e-1", inbox.By{Actor: "ann", Reason: "mended"}), inbox.ErrNotDead)

	mails("orders.dlq", r.lastRecord())
	require.Equal(t, 1, r.count("select count(*) from effect where event_id = 'dlq:bills:e-1:2'"), "there it is an event of its own")
}

func TestAReturnedDeadLetterDoesNotRepeatAnotherRepair(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	broken := r.consumer(middleware.DeadLetter{Consumer: "bills", Publisher: r.outbox}, func(*message.Message) error { return errFailed })
	mended := r.consumer(middleware.DeadLetter{Consumer: "bills"}, write)

	broken("orders", event.New("order.paid", nil, event.WithID("e-1")))
	mended("orders.retry", r.lastRecord())
	mended("orders", r.lastRecord())
	require.Equal(testkit.Promise(t), 1, r.effects(), "the record took effect under its own id")

	broken("orders", event.New("order.paid", nil, event.WithID("e-2")))
	require.NoError(t, r.store.Replay(t.Context(), "bills", "e-2", inbox.By{Actor: "ann", Reason: "mended"}))
	mended("orders", r.lastRecord())
	require.Equal(testkit.Promise(t), 1, r.effects(), "the replay has the event")
	require.Equal(t, 1, r.rows("parked"))
	require.Zero(t, r.rows("blocked"), "no duplicate waits behind the replay")
}

func TestKeysAndIDsTooLongForAnIndexAreStored(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	var long strings.Builder
	for long.Len() < 8000 {
		long.WriteString(rand.Text())
	}
	handle := r.consumer(middleware.DeadLetter{Consumer: "bills", Publisher: r.outbox, Park: middleware.Park{MaxRounds: 1}},
		func(*message.Message) error { return errFailed })
	for _, id := range []string{long.String(), "e-1", "e-2"} {
		handle("orders", event.New("order.paid", nil, event.WithID(id), event.Meta(event.PartitionKeyKey, long.String())))
	}
	require.Equal(t, []int{1, 1, 1}, []int{r.rows("dead"), r.rows("parked"), r.rows("blocked")})
}
