package pgbroker

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestAReaderAwaitsItsHandlersUnlessEveryReplicaHasItsRoutes(t *testing.T) {
	t.Parallel()
	_, dsn := testkit.MigratedDatabase(t)
	synctest.Test(t, func(t *testing.T) { // its clock stands still during a statement
		db, logger := testkit.Open(t, "postgres", dsn), watermill.NopLogger{}
		declare := func(types ...string) *roster.Process {
			p := roster.NewProcess(db, "millrace", logger)
			p.Add(roster.Entry{Consumer: "billing", Topic: "orders", Types: types})
			require.NoError(t, p.Declare(t.Context()))
			return p
		}
		broker, err := New(db, Config{}, logger)
		require.NoError(t, err)
		s := &logSubscription{
			subscriber: &Subscriber{broker: broker}, config: SubscriberConfig{Consumer: "billing", Parallelism: 2},
			topic: "orders", process: declare("placed", "paid"), logger: logger,
		}
		endsEarly := func() bool {
			handler, cancel := context.WithTimeout(t.Context(), letGoAfter*3/2)
			defer cancel()
			return s.awaitHandlers(t.Context(), handler.Done())
		}

		require.False(t, endsEarly(), "there is no replica")
		declare("placed", "paid")
		require.True(t, endsEarly())
		declare("placed")
		require.False(t, endsEarly(), "one replica lacks a route")
	})
}

// After a failover, the reader's next number may lie beyond events that it has never seen. The next save would notice that too late.
func TestAReadUnderAnOldAnchorEndsTheReader(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	broker, err := New(db, Config{}, nil)
	require.NoError(t, err)
	s := &logSubscription{subscriber: &Subscriber{broker: broker}, topic: "orders"}
	anchor := testkit.Scan[string](t, db, `select millrace.anchor()`)
	_, err = s.read(t.Context(), anchor, 0)
	require.NoError(t, err)

	testkit.Exec(t, db, `update millrace.incarnation set id = default`)
	_, err = s.read(t.Context(), anchor, 0)
	require.True(t, endsReader(err), "%v", err)
}
