//go:build gate

package failover_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/outbox"
)

func TestAWriterAndAPollingRelayNeedNoPublicRightToWaitForTheStandby(t *testing.T) {
	t.Parallel()
	pair := newPair(t)
	for _, function := range testkit.Column[string](t, pair.DB, "select oid::regprocedure::text from pg_proc where proname = 'pg_logical_emit_message'") {
		testkit.Exec(t, pair.DB, "revoke execute on function "+function+" from public")
	}
	writer := testkit.Open(t, "postgres", testkit.As(t, pair.DSN, migrations.Writer))
	testkit.Exec(t, pair.DB, "insert into millrace.outbox (position, event_id, topic) overriding system value values (99, 'stored', 'orders')")
	back := pair.CutOff()
	require.Error(t, cancelled(t, pair, func(ctx context.Context) error {
		_, err := outbox.Lookup(ctx, writer, "stored")
		return err
	}))
	back()
	testkit.Exec(t, pair.DB, "delete from millrace.outbox where event_id = 'stored'")

	sendsNoPhantom(t, pair, testkit.Open(t, "postgres", testkit.As(t, pair.DSN, migrations.Relay)), outbox.SubscriberConfig{}, insertOrder)
}

func TestASweptEventWaitsForTheStandby(t *testing.T) {
	t.Parallel()
	pair := newPair(t)
	sendsNoPhantom(t, pair, testkit.Open(t, "postgres", pair.DSN), outbox.SubscriberConfig{SweepInterval: 50 * time.Millisecond}, insertOverlooked)
}

func TestASwitchoverBlamesNoOtherRelay(t *testing.T) {
	t.Parallel()
	pair := newPair(t)
	sending, switched := make(chan struct{}), make(chan struct{})
	hold := sync.OnceFunc(func() {
		sending <- struct{}{}
		<-switched
	})
	wire := &broker{refuse: func(string, *message.Message) error { hold(); return nil }}
	r := startRelay(t, testkit.Open(t, "pgx", pair.DSN), wire, outbox.SubscriberConfig{Lease: time.Minute})
	testkit.Exec(t, pair.DB, insertOrder, "on its way")
	testkit.Receive(t, sending)
	pair.Promote()
	pair.MoveName()
	close(switched)

	awaitSent(t, pair.DB)
	require.NotEmpty(t, r.log.Texts("Receipts refused: the database has changed"), r.log.String())
	require.Empty(t, r.log.Texts("another relay"))
	require.Zero(t, r.Stats().Fenced)
	require.Zero(t, r.Stats().Takeovers)
}
