package failover_test

import (
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/outbox"
)

// sendsNoPhantom lets the relay find the event "phantom" that statement writes on the primary alone, and then fails over.
func sendsNoPhantom(t *testing.T, pair *testkit.Pair, db *sql.DB, config outbox.SubscriberConfig, statement string) {
	t.Helper()
	pair.SetSynchronous(false)
	wire := &broker{}
	r := startRelay(t, db, wire, config)
	testkit.Exec(t, pair.DB, "select nextval('millrace.outbox_position_seq')") // leaves position 1 free
	testkit.Exec(t, pair.DB, insertOrder, "before")
	awaitSent(t, pair.DB)
	testkit.AwaitQuery(t, pair.DB, true, patience, tick, "select frontier_position > 0 from millrace.outbox_shard")

	pair.SetSynchronous(true) // as Patroni does while the relay runs
	pair.CutOff()
	onPrimaryAlone(t, pair, statement, "phantom")
	testkit.Eventually(t, func() bool { return pair.Waits(relaysAwait) || wire.has("phantom") }, patience, tick)
	pair.FailOver()

	testkit.Exec(t, pair.DB, insertOrder, "after")
	awaitSent(t, pair.DB)
	require.Equal(testkit.Promise(t), []string{"before", "after"}, wire.got())
	require.Zero(t, r.Stats().Fenced)
	require.Len(t, r.log.Texts("^The database has changed"), 1)
}

// With synchronous_commit=off, no other write of the relay waits for the standby.
func TestTheBrokerGetsNoEventThatTheNewPrimaryLacks(t *testing.T) {
	t.Parallel()
	testkit.AsInReadme(t)
	pair := newPair(t)
	dsn := testkit.As(t, pair.DSN, migrations.Relay) + "&synchronous_commit=off"
	sendsNoPhantom(t, pair, testkit.Open(t, testkit.Driver(t), dsn), outbox.SubscriberConfig{DirectURL: dsn}, insertOrder)
}
