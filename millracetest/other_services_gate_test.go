//go:build gate

package millracetest_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/millracetest"
	"github.com/millrace-go/millrace/outbox"
)

type booking struct{ Show, Seat string }

var booked = handlers.Event[booking]{Topic: "bookings", Type: "booked", Aggregate: "show", AggregateID: func(b booking) string { return b.Show }}

func TestDeclaredEventsOfAnotherServiceAreNumberedAndNotInTheOutbox(t *testing.T) {
	t.Parallel()
	kit := millracetest.New(t, millracetest.Config{})
	var seen []string
	require.NoError(t, kit.Consume("seats", handlers.ConsumerConfig{}, booked.On(func(ctx context.Context, _ *sql.Tx, b booking) error {
		e, err := handlers.EventFromContext(ctx)
		seen = append(seen, fmt.Sprint(b.Show, b.Seat, e.AggregateVersion))
		return err
	})))
	millracetest.Deliver(kit, booked, booking{"x", "a"}, booking{"y", "b"})
	millracetest.Deliver(kit, booked, booking{"x", "c"})
	require.Equal(t, []string{"xa1", "yb1", "xc2"}, seen)
	require.Empty(t, kit.Events("bookings"))
}

func TestADeliveredEventCanHaveATenant(t *testing.T) {
	t.Parallel()
	kit := millracetest.New(t, millracetest.Config{})
	var seen []string
	require.NoError(t, kit.Consume("seats", handlers.ConsumerConfig{}, booked.On(func(ctx context.Context, _ *sql.Tx, _ booking) error {
		e, err := handlers.EventFromContext(ctx)
		seen = append(seen, fmt.Sprint(e.Tenant, e.AggregateVersion))
		return err
	})))
	millracetest.DeliverWith(kit, booked, booking{"x", "a"}, event.Tenant("acme"))
	declared := booked
	declared.TenantID = func(b booking) string { return b.Show }
	millracetest.Deliver(kit, declared, booking{"x", "b"})
	require.Equal(t, []string{"acme1", "x2"}, seen)
}

func TestTheValuesOfOneCallShareASlice(t *testing.T) {
	t.Parallel()
	for rollBackFirst, want := range map[bool]string{false: "abc; d?e; de", true: "abc; abc; d?e; de; de"} {
		kit := millracetest.New(t, millracetest.Config{Setup: tables, RollBackFirst: rollBackFirst})
		var calls []string
		require.NoError(t, kit.Consume("seats", handlers.ConsumerConfig{},
			booked.OnSlice(func(ctx context.Context, tx *sql.Tx, items []handlers.Item[booking]) (err error) {
				seats := ""
				for _, item := range items {
					if seats += item.Value.Seat; item.Value.Seat == "?" {
						err = item.Fail(event.Permanent(errors.New("no such seat")))
					} else if err == nil {
						err = bill(ctx, tx, OrderPaid{Order: item.Value.Seat})
					}
				}
				if seats != "?" {
					calls = append(calls, seats)
				}
				return err
			})))
		millracetest.Deliver(kit, booked, booking{"x", "a"}, booking{"y", "b"}, booking{"x", "c"})
		millracetest.Deliver(kit, booked, booking{"x", "d"}, booking{"y", "?"}, booking{"z", "e"})
		require.Equal(t, want, strings.Join(calls, "; "))
		require.Equal(t, "a b c d e", invoices(kit))
		require.Len(t, kit.DeadLetters(), 1)
	}
}

func TestAListenerGetsOnlyLaterEventsAndSurvivesItsFailures(t *testing.T) {
	t.Parallel()
	kit := millracetest.New(t, millracetest.Config{})
	var early, late string
	listener := func(seen *string) handlers.Listener {
		return booked.Listen(func(_ context.Context, b booking) error {
			if *seen += b.Seat; b.Seat == "!" {
				panic("no such seat")
			}
			return nil
		})
	}
	require.NoError(t, kit.Listen(listener(&early)))
	millracetest.Deliver(kit, booked, booking{"x", "a"})
	require.NoError(t, kit.Listen(listener(&late)))
	millracetest.Deliver(kit, booked, booking{"x", "!"}, booking{"x", "b"})
	require.Equal(t, "a!b", early)
	require.Equal(t, "!b", late)
	require.ErrorContains(t, kit.Listen(booked.Listen(nil)), "listener 1")
}

func TestTheUsersToolMigratesAnEmptyDatabase(t *testing.T) {
	t.Parallel()
	script, err := migrations.SQLFrom(migrations.Config{}, 0)
	require.NoError(t, err)
	kit := millracetest.New(t, millracetest.Config{Setup: tables, Migrate: func(url string) error {
		db, err := sql.Open("pgx/v5", url)
		if err != nil {
			return err
		}
		_, err = db.ExecContext(t.Context(), script)
		return errors.Join(err, db.Close())
	}})
	require.NoError(t, kit.Consume("seats", handlers.ConsumerConfig{}, booked.On(func(ctx context.Context, tx *sql.Tx, b booking) error {
		return bill(ctx, tx, OrderPaid{Order: b.Seat})
	})))
	kit.Commits(func() error {
		return outbox.JoinTx(t.Context(), kit.DB(), func(ctx context.Context, _ *sql.Tx) error {
			return errors.Join(booked.Publish(ctx, kit.Outbox(), booking{"x", "a"}), booked.Publish(ctx, kit.Outbox(), booking{"y", "a"}))
		})
	}, "booked", "booked")
	kit.Drain()
	require.Equal(t, "a a", invoices(kit))
}
