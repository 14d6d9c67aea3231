//go:build gate

package failover_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

const insertOverlooked = "insert into millrace.outbox (position, event_id, topic, xid) overriding system value values (1, $1, 'orders', '3')"

func TestARelayWaitsForTheStandbyOnItsOwnConnectionWhileItsPoolIsFull(t *testing.T) {
	t.Parallel()
	pair := newPair(t)
	db, wire := testkit.Open(t, "pgx", pair.DSN), &broker{}
	startRelay(t, db, wire, outbox.SubscriberConfig{DirectURL: pair.DSN, Lease: 5 * time.Minute})
	testkit.Exec(t, pair.DB, insertOrder, "before")
	awaitSent(t, pair.DB)

	db.SetMaxOpenConns(1)
	busy := testkit.Begin(t, db)
	defer func() { require.NoError(t, busy.Rollback()) }()
	testkit.Exec(t, pair.DB, insertOrder, "during")
	testkit.Eventually(t, func() bool { return wire.has("during") }, patience, tick)
}

// A sweep reads on the pool.
func TestAnOwnConnectionThatWaitsForNoStandbyLeavesTheWaitToThePool(t *testing.T) {
	t.Parallel()
	pair := newPair(t)
	config := outbox.SubscriberConfig{SweepInterval: 50 * time.Millisecond, DirectURL: pair.DSN + "&synchronous_commit=local"}
	sendsNoPhantom(t, pair, testkit.Open(t, "postgres", pair.DSN), config, insertOverlooked)
}

func TestAFailedWaitLeavesNoTransactionOpen(t *testing.T) {
	t.Parallel()
	pair := newPair(t)
	for _, driver := range drivers {
		conn, err := testkit.Open(t, driver, pair.DSN).Conn(t.Context())
		require.NoError(t, err)
		_, err = postgres.AwaitStandby(t.Context(), conn, postgres.DefaultSchema, "select millrace.require_anchor('of another server');")
		require.Equal(t, postgres.WrongAnchor, postgres.State(err))
		waited, err := postgres.AwaitStandby(t.Context(), conn, postgres.DefaultSchema, "")
		require.NoError(t, err)
		require.True(t, waited)
		require.NoError(t, conn.Close())
	}
}

func TestNoRoleNeedsPlpgsqlWithOrWithoutAStandby(t *testing.T) {
	t.Parallel()
	pair := newPair(t)
	testkit.Exec(t, pair.DB, "revoke usage on language plpgsql from public")
	writer := testkit.As(t, pair.DSN, migrations.Writer)
	for _, standby := range []bool{false, true} {
		pair.SetSynchronous(standby)
		for _, driver := range drivers {
			db := testkit.Open(t, driver, writer)
			p, err := pipeline.New(db, pipeline.Config{Broker: pipeline.Postgres}, nil)
			require.NoError(t, err)
			for range 2 {
				require.NoError(t, p.Publisher().Publish("orders", order(t.Context(), "chosen")))
				require.NoError(t, p.Publisher().Publish("orders", message.NewMessage("from its UUID", nil)))
			}
			require.NoError(t, p.JoinTx(t.Context(), func(ctx context.Context, _ *sql.Tx) error {
				_, err := p.Outbox().PublishNew("orders", order(ctx, "chosen"))
				return err
			}))
			outcome, err := outbox.Lookup(t.Context(), db, "chosen")
			require.NoError(t, err)
			require.True(t, outcome.Committed)
			require.NoError(t, p.Close())
		}
	}
}

func TestARelayWithoutPlpgsqlWaitsForTheStandby(t *testing.T) {
	t.Parallel()
	pair := newPair(t)
	testkit.Exec(t, pair.DB, "revoke usage on language plpgsql from public")
	sendsNoPhantom(t, pair, testkit.Open(t, "pgx", testkit.As(t, pair.DSN, migrations.Relay)), outbox.SubscriberConfig{}, insertOrder)
}
