package handlers_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"strconv"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

// step is an upcaster that leaves a trace.
func step(mark string) func([]byte) ([]byte, error) {
	return func(payload []byte) ([]byte, error) { return append(append([]byte{}, payload...), mark...), nil }
}

func orderUpcasters() *handlers.Upcasters {
	var upcasters handlers.Upcasters
	upcasters.Add("order.paid", 2, step(" 3")) // in any order
	upcasters.Add("order.paid", 1, step(" 2"))
	return &upcasters
}

// received runs the message through the upcasters and returns what the handler gets.
func received(t *testing.T, u *handlers.Upcasters, msg *message.Message) (got *message.Message, err error) {
	t.Helper()
	before := msg.Copy()
	_, err = u.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		got = msg
		return nil, nil
	})(inTx(msg))
	require.True(t, before.Equals(msg), "the delivered message stays as it was")
	return got, err
}

func TestOldPayloadsReachTheHandlerInTheCurrentVersion(t *testing.T) {
	for version, want := range []string{"", "1 2 3", "2 3", "3"} {
		if version == 0 {
			continue
		}
		got, err := received(t, orderUpcasters(), event.New("order.paid", []byte(strconv.Itoa(version)), event.SchemaVersion(version)))
		require.NoError(t, err)
		require.Equal(t, want, string(got.Payload))
		require.Equal(t, "3", got.Metadata[event.VersionKey])
		_, ok := event.TxFromContext(got.Context())
		require.True(t, ok)
	}
	unversioned := message.NewMessage("", []byte("1"))
	unversioned.Metadata[event.TypeKey] = "order.paid"
	got, err := received(t, orderUpcasters(), unversioned)
	require.NoError(t, err)
	require.Equal(t, "1 2 3", string(got.Payload))
}

func TestAnotherTypeIsPassedInVersionOneOnly(t *testing.T) {
	u := orderUpcasters()
	got, err := received(t, u, event.New("order.shipped", []byte("1")))
	require.NoError(t, err)
	require.Equal(t, "1", string(got.Payload))
	_, err = received(t, u, event.New("order.shipped", []byte("2"), event.SchemaVersion(2)))
	require.ErrorIs(t, err, handlers.ErrNewerVersion)
	u.Current("order.shipped", 2)
	_, err = received(t, u, event.New("order.shipped", []byte("2"), event.SchemaVersion(2)))
	require.NoError(t, err)
}

func TestATombstoneIsNotUpcast(t *testing.T) {
	got, err := received(t, orderUpcasters(), event.New("order.paid", nil))
	require.NoError(t, err)
	require.Nil(t, got.Payload)
}

func TestWhatCannotBeUpcastIsPermanentAndNamed(t *testing.T) {
	u := orderUpcasters()
	u.Add("order.split", 2, step(" 3"))
	u.Add("order.bad", 1, func(payload []byte) ([]byte, error) {
		var number int
		return nil, json.Unmarshal(payload, &number)
	})
	broken := errors.New("broken")
	u.Add("order.worse", 1, func([]byte) ([]byte, error) { return nil, broken })
	for _, c := range []struct {
		msg  *message.Message
		is   error
		text string
	}{
		{event.New("order.paid", []byte("4"), event.SchemaVersion(4)), handlers.ErrNewerVersion,
			`handlers: event_version is newer than this handler knows: "order.paid" has version 4, known up to 3: deploy a newer handler and replay the event, or call Upcasters.Current`},
		{event.New("order.split", []byte("1")), handlers.ErrNoUpcaster,
			`handlers: upcaster is missing: "order.split" from version 1 to 2, on the way from 1 to 3`},
		{event.New("order.bad", []byte(`"canary"`)), handlers.ErrUpcast,
			`handlers: payload cannot be upcast: "order.bad" from version 1 to 2: a value does not fit int, at byte 8`},
		{event.New("order.worse", []byte("1")), broken, `handlers: payload cannot be upcast: "order.worse" from version 1 to 2: broken`},
		{event.New("order.paid", []byte("1"), event.Meta(event.VersionKey, "one")), event.ErrInvalid,
			`handlers: invalid event: event_version "one" is not a positive 32-bit integer`},
		{event.New("order.paid", []byte("1"), event.SchemaVersion(0)), event.ErrInvalid,
			`handlers: invalid event: event_version "0" is not a positive 32-bit integer`},
	} {
		got, err := received(t, u, c.msg)
		require.Nil(t, got, "the handler is not called")
		require.ErrorIs(t, err, c.is)
		require.True(t, event.IsPermanent(err))
		require.EqualError(t, err, c.text)
	}
}

func TestUpcastersThatCannotWorkGiveNoEventUp(t *testing.T) {
	var u handlers.Upcasters
	u.Add("a", 0, step(""))
	u.Add("b", 1, nil)
	u.Add("c", 1, step(""))
	u.Add("c", 1, step(""))
	require.EqualError(t, u.Validate(), "\"a\": version 0 is not positive\n\"b\": the upcaster from version 1 is nil\n\"c\": there are two upcasters from version 1")
	_, err := received(t, &u, event.New("a", []byte("1")))
	require.True(t, inbox.IsInfrastructure(err))

	_, err = orderUpcasters().Middleware(nil)(event.New("order.paid", []byte("1")))
	require.ErrorIs(t, err, event.ErrNoTx, "outside Dedup it would change what Dedup compares")
	require.False(t, event.IsPermanent(err))
}

func TestAnyChainAppliesEachUpcasterOnceAndInOrder(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		current := rapid.IntRange(1, 30).Draw(t, "current")
		from := rapid.IntRange(1, 32).Draw(t, "from")
		missing := rapid.IntRange(0, 30).Draw(t, "missing")
		var u handlers.Upcasters
		u.Current("order.paid", current)
		for _, version := range rapid.Permutation(upTo(current-1)).Draw(t, "added") {
			if version != missing {
				u.Add("order.paid", version, step(","+strconv.Itoa(version)))
			}
		}
		got, version, err := u.Upcast("order.paid", from, []byte("payload"))
		switch {
		case from > current:
			require.ErrorIs(t, err, handlers.ErrNewerVersion)
		case from <= missing && missing < current:
			require.ErrorIs(t, err, handlers.ErrNoUpcaster)
		default:
			require.NoError(t, err)
			require.Equal(t, current, version)
			want := "payload"
			for v := from; v < current; v++ {
				want += "," + strconv.Itoa(v)
			}
			require.Equal(t, want, string(got))
		}
	})
}

func upTo(n int) []int {
	all := make([]int, n)
	for i := range all {
		all[i] = i + 1
	}
	return all
}

func FuzzUpcasters(f *testing.F) {
	f.Add("order.paid", "1", []byte("1"))
	f.Add("order.paid", "99999999999999999999", []byte(""))
	f.Add("", "-1", []byte(nil))
	f.Fuzz(func(t *testing.T, eventType, version string, payload []byte) {
		called := false
		_, err := orderUpcasters().Middleware(func(*message.Message) ([]*message.Message, error) {
			called = true
			return nil, nil
		})(inTx(event.New(eventType, payload, event.Meta(event.VersionKey, version))))
		require.Equal(t, err == nil, called)
		require.True(t, err == nil || event.IsPermanent(err))
	})
}

func TestADeadLetterKeepsItsOldBytesAndIsUpcastAtReplay(t *testing.T) {
	t.Parallel()
	testkit.AsInReadme(t)
	db := testkit.Migrated(t)
	var u handlers.Upcasters
	u.Add("order.paid", 1, func([]byte) ([]byte, error) { return []byte(`{"order":"upcast"}`), nil })
	broken, got := true, ""
	handler := handlers.JSON(func(_ context.Context, _ *sql.Tx, e OrderPaid) error {
		if got = e.Order; broken {
			return event.Permanent(errors.New("broken"))
		}
		return nil
	})
	chain := middleware.DeadLetter{DB: db, Consumer: consumer}.Middleware(
		middleware.Dedup{DB: db, Consumer: consumer}.Middleware(
			u.Middleware(func(msg *message.Message) ([]*message.Message, error) { return nil, handler(msg) })))
	_, err := chain(onOrders(7, paid("e-1", 1)))
	require.NoError(t, err)
	store, err := inbox.NewStore(db, inbox.Config{})
	require.NoError(t, err)
	dead, err := store.Show(context.Background(), consumer, "e-1")
	require.NoError(t, err)
	require.Equal(t, paid("e-1", 1).Payload, message.Payload(dead.Payload))
	require.Equal(t, "1", dead.Headers[event.VersionKey])

	broken, got = false, ""
	replayed(t, db, chain)
	require.Equal(t, "upcast", got)
}
