package handlers_test

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/millracetest"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pgxtx"
)

type transfer struct {
	Account string
	Cents   int
}

func ofAccount(eventType string) handlers.Event[transfer] {
	return handlers.Event[transfer]{Topic: "accounts", Type: eventType, Aggregate: "account", AggregateID: func(t transfer) string { return t.Account }}
}

var deposited, withdrawn = ofAccount("deposited"), ofAccount("withdrawn")

func newKit(t *testing.T) *millracetest.Kit {
	t.Helper()
	t.Parallel()
	return millracetest.New(t, millracetest.Config{ServerURL: testkit.DSN(t), Setup: "create table seen (n serial, what text)"})
}

func write[T any](kit *millracetest.Kit, e handlers.Event[T], value T, attributes ...event.Attribute) error {
	return outbox.JoinTx(context.Background(), kit.DB(), func(ctx context.Context, _ *sql.Tx) error {
		return e.Publish(ctx, kit.Outbox(), value, attributes...)
	})
}

// noting returns a handler that stores its value under a label.
func noting[T any](label string) func(context.Context, *sql.Tx, T) error {
	return func(ctx context.Context, tx *sql.Tx, value T) error {
		_, err := tx.ExecContext(ctx, "insert into seen (what) values ($1)", fmt.Sprint(label, " ", value))
		return err
	}
}

func seen(t *testing.T, kit *millracetest.Kit) string {
	t.Helper()
	return testkit.Scan[string](t, kit.DB(), "select coalesce(string_agg(what, ', ' order by n), '') from seen")
}

func versions(kit *millracetest.Kit) (all []string) {
	for _, record := range kit.Events("accounts") {
		all = append(all, record.Message.Metadata[event.AggregateIDKey]+record.Message.Metadata[event.AggregateVersionKey])
	}
	return all
}

func TestADeclarationTakesTheTenantFromThePayload(t *testing.T) {
	kit := newKit(t)
	billed := handlers.Event[string]{Topic: "bills", Type: "billed", TenantID: func(customer string) string { return customer }}
	require.NoError(t, kit.Consume("bills", handlers.ConsumerConfig{}, deposited.On(func(ctx context.Context, _ *sql.Tx, _ transfer) error {
		return billed.Publish(ctx, kit.Outbox(), "in a handler")
	})))
	require.NoError(t, write(kit, billed, "acme"))
	require.NoError(t, write(kit, billed, "acme", event.Tenant("passed")))
	require.ErrorIs(t, write(kit, billed, ""), event.ErrInvalid)
	require.NoError(t, write(kit, deposited, transfer{Account: "a"}, event.Tenant("handled")))
	kit.Drain()
	require.Equal(t, []string{"acme", "passed", "in a handler"},
		testkit.Column[string](t, kit.DB(), "select tenant from millrace.outbox where topic = 'bills' order by position"))
}

func TestPublishNumbersEachAggregateAfterItsEarlierEventsWithBothDrivers(t *testing.T) {
	kit := newKit(t)
	require.NoError(t, write(kit, deposited, transfer{"ann", 1}, event.Aggregate("account", "ann", 7)))
	require.NoError(t, write(kit, withdrawn, transfer{"ann", 1}))
	require.NoError(t, pgxtx.Join(t.Context(), kit.Pool(), func(ctx context.Context, _ pgx.Tx) error {
		return errors.Join(deposited.Publish(ctx, kit.Outbox(), transfer{"bob", 1}), deposited.Publish(ctx, kit.Outbox(), transfer{"ann", 1}))
	}))
	require.Equal(t, []string{"ann7", "ann8", "bob1", "ann9"}, versions(kit))
}

func TestConcurrentWritersOfOneAggregateLeaveNoGapAndKeepTheOrder(t *testing.T) {
	kit := newKit(t)
	var writers sync.WaitGroup
	var want []string
	for n := range 20 {
		want = append(want, "ann"+strconv.Itoa(n+1))
		writers.Go(func() { assert.NoError(t, write(kit, deposited, transfer{"ann", n})) })
	}
	writers.Wait()
	require.Equal(t, want, versions(kit))
}

func TestARefusedEventTakesNoVersion(t *testing.T) {
	kit := newKit(t)
	require.ErrorIs(t, deposited.Publish(t.Context(), kit.Outbox(), transfer{"ann", 1}), event.ErrNoTx)
	require.NoError(t, outbox.JoinTx(t.Context(), kit.DB(), func(ctx context.Context, _ *sql.Tx) error {
		require.ErrorContains(t, deposited.Publish(ctx, kit.Outbox(), transfer{}), "empty id")
		require.ErrorContains(t, deposited.Publish(ctx, kit.Outbox(), transfer{"ann", 1}, event.Meta("large", strings.Repeat("x", 1<<20))), "the limit is")
		require.ErrorContains(t, deposited.Publish(ctx, kit.Outbox(), transfer{"ann", 1}, event.DeliverAt(time.Now().Add(time.Hour))), "set a timer")
		return deposited.Publish(ctx, kit.Outbox(), transfer{"ann", 1})
	}))
	require.Equal(t, []string{"ann1"}, versions(kit))
}

func TestSerializableWritersOfDifferentAggregatesDoNotConflict(t *testing.T) {
	kit := newKit(t)
	var open []*sql.Tx
	for _, account := range []string{"ann", "bob"} {
		tx, err := kit.DB().BeginTx(t.Context(), &sql.TxOptions{Isolation: sql.LevelSerializable})
		require.NoError(t, err)
		require.NoError(t, deposited.Publish(event.ContextWithTx(t.Context(), tx), kit.Outbox(), transfer{account, 1}))
		open = append(open, tx)
	}
	require.NoError(t, errors.Join(open[0].Commit(), open[1].Commit()))
}

func TestDeclaredEventsAndPlainOnesReadEachOther(t *testing.T) {
	kit := newKit(t)
	kit.Handle("plain", "accounts", handlers.JSON(noting[transfer]("plain")))
	began := time.Now().Truncate(time.Millisecond)
	require.NoError(t, kit.Consume("declared", handlers.ConsumerConfig{}, deposited.On(func(ctx context.Context, tx *sql.Tx, d transfer) error {
		e, err := handlers.EventFromContext(ctx)
		assert.WithinRange(t, e.Time, began, time.Now())
		return errors.Join(err, noting[transfer]("version "+strconv.FormatInt(e.AggregateVersion, 10))(ctx, tx, d))
	})))
	require.NoError(t, write(kit, deposited, transfer{"ann", 1}))
	kit.Drain()
	kit.Deliver("accounts", event.New("deposited", []byte(`{"Account":"ann","Cents":2}`), event.Aggregate("account", "ann", 2)))
	require.Equal(t, "plain {ann 1}, version 1 {ann 1}, plain {ann 2}, version 2 {ann 2}", seen(t, kit))
}

func TestAFollowUpInheritsFromTheHandledEventUnderEitherCall(t *testing.T) {
	kit := newKit(t)
	mailed := handlers.Event[string]{Topic: "later", Type: "mailed"}
	scored := handlers.Event[string]{Topic: "later", Type: "scored", Aggregate: "score", AggregateID: func(id string) string { return id }}
	follow := func(ctx context.Context, _ *sql.Tx, _ transfer) error {
		return errors.Join(mailed.Publish(ctx, kit.Outbox(), "hello"), scored.Publish(ctx, kit.Outbox(), "s1"),
			mailed.Publish(ctx, kit.Outbox(), "own", event.PartitionKey("own"), event.Tenant("other")))
	}
	kit.Handle("plain", "accounts", handlers.JSON(follow))
	require.NoError(t, kit.Consume("declared", handlers.ConsumerConfig{}, deposited.On(follow)))
	require.NoError(t, write(kit, deposited, transfer{"ann", 1}, event.WithID("first"), event.Tenant("acme"), event.Meta(event.CorrelationIDKey, "request")))
	kit.Drain()

	var got []string
	for _, record := range kit.Events("later") {
		e, err := event.Parse(record.Message)
		require.NoError(t, err)
		got = append(got, fmt.Sprint(e.CausationID, " ", e.CorrelationID, " ", e.Tenant, " ", e.PartitionKey, " ", e.AggregateVersion))
	}
	require.Equal(t, []string{
		"first request acme ann 0", "first request acme s1 1", "first request other own 0",
		"first request acme ann 0", "first request acme s1 2", "first request other own 0",
	}, got)
}

func TestAnOldPayloadIsUpcastAndANewerOneIsNotDecoded(t *testing.T) {
	kit := newKit(t)
	second := deposited
	second.Version, second.Upcasters = 2, map[int]func([]byte) ([]byte, error){
		1: func(old []byte) ([]byte, error) { return bytes.Replace(old, []byte("Amount"), []byte("Cents"), 1), nil },
	}
	require.NoError(t, kit.Consume("books", handlers.ConsumerConfig{}, second.On(noting[transfer]("booked"))))
	require.NoError(t, write(kit, second, transfer{"bob", 2}))
	kit.Deliver("accounts",
		event.New("deposited", []byte(`{"Account":"ann","Amount":1}`)),
		event.New("withdrawn", []byte(`{}`), event.SchemaVersion(9)),
		event.New("deposited", []byte(`{}`), event.SchemaVersion(3)))
	require.Equal(t, "booked {ann 1}, booked {bob 2}", seen(t, kit))
	dead := kit.DeadLetters()
	require.Len(t, dead, 1)
	require.Contains(t, dead[0].LastError, "has version 3, its declaration has 2")
}

type decimal struct{}

func (decimal) Marshal(n int) ([]byte, error)         { return fmt.Append(nil, "#", n), nil }
func (decimal) Unmarshal(payload []byte) (int, error) { return strconv.Atoi(string(payload[1:])) }

func TestProtobufAndACodecOfYourOwnRoundTrip(t *testing.T) {
	kit := newKit(t)
	named := handlers.Event[*wrapperspb.StringValue]{Topic: "things", Type: "named"}
	counted := handlers.Event[int]{Topic: "things", Type: "counted", Codec: decimal{}}
	require.NoError(t, kit.Consume("things", handlers.ConsumerConfig{}, counted.On(noting[int]("counted")),
		named.On(func(ctx context.Context, tx *sql.Tx, name *wrapperspb.StringValue) error {
			return noting[string]("named")(ctx, tx, name.GetValue())
		})))
	require.NoError(t, errors.Join(write(kit, named, wrapperspb.String("x")), write(kit, named, nil), write(kit, counted, 7)))
	kit.Drain()
	require.Equal(t, "named x, named , counted 7", seen(t, kit))
	require.Equal(t, "\x0a\x01x", string(kit.Events("things")[0].Message.Payload))

	kit.Deliver("things", event.New("counted", []byte("#seven")), event.New("named", []byte{0xff}), event.New("named", nil))
	require.Len(t, kit.DeadLetters(), 3)
}

func TestAConsumerRoutesByTopicAndTypeAndSkipsTheRest(t *testing.T) {
	kit := newKit(t)
	elsewhere := handlers.Event[transfer]{Topic: "cards", Type: "withdrawn"}
	require.NoError(t, kit.Consume("books", handlers.ConsumerConfig{}, deposited.On(noting[transfer]("in")), elsewhere.On(noting[transfer]("card"))))
	require.NoError(t, errors.Join(write(kit, deposited, transfer{"ann", 1}), write(kit, withdrawn, transfer{"ann", 2}), write(kit, elsewhere, transfer{"ann", 3})))
	kit.Drain()
	kit.Deliver("accounts", event.New("", []byte(`{"Cents":4}`), event.Meta("name", "deposited")), event.New("", []byte(`{"Cents":5}`)))

	require.Equal(t, "in {ann 1}, card {ann 3}, in { 4}", seen(t, kit))
	dead := kit.DeadLetters()
	require.Len(t, dead, 1)
	require.Contains(t, dead[0].LastError, "no event_type")
	require.Equal(t, 5, testkit.Scan[int](t, kit.DB(), "select count(*) from millrace.inbox"), "reconciliation needs a row for the skipped event")
}

func TestEveryBadRouteIsNamed(t *testing.T) {
	handle := noting[transfer]("")
	_, err := handlers.ByRoute([]handlers.Route{
		deposited.On(handle), deposited.On(handle), withdrawn.On(nil),
		handlers.Event[transfer]{Aggregate: "account", Upcasters: map[int]func([]byte) ([]byte, error){1: nil}}.On(handle),
		{Topic: "accounts", Handler: func(*message.Message) error { return nil }}, {Topic: "accounts", Handler: handlers.JSON(handle)},
	}, nil)
	for _, want := range []string{
		`route 2: type "deposited"`, `route 3: the handler of "withdrawn" is nil`, "Topic: ", "Type is missing", "go together", "Upcasters[1]", `route 6: type ""`,
	} {
		require.ErrorContains(t, err, want)
	}
	require.NotContains(t, err.Error(), "route 5")
	require.ErrorContains(t, handlers.Event[wrapperspb.StringValue]{Topic: "t", Type: "t"}.Validate(), "declare Event[*wrapperspb.StringValue]")
}
