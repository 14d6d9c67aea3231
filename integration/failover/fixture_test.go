package failover_test

import (
	"context"
	"database/sql"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/outbox"
)

const (
	patience = time.Minute
	tick     = 10 * time.Millisecond

	// What a session shows while it waits for the standby.
	commit      = "^commit"
	relaysAwait = "require_anchor"
)

var drivers = []string{"postgres", "pgx"}

// newPair has the README's tables.
func newPair(t testing.TB, settings ...string) *testkit.Pair {
	t.Helper()
	pair := testkit.StartPair(t, settings...)
	require.NoError(t, migrations.Up(t.Context(), pair.DB, migrations.Config{Shards: 1}))
	return pair
}

// order returns a message whose chosen id is also its payload.
func order(ctx context.Context, id string) *message.Message {
	msg := message.NewMessageWithContext(ctx, id, []byte(id))
	msg.Metadata.Set(event.IDKey, id)
	return msg
}

const insertOrder = "insert into millrace.outbox (event_id, topic, payload) values ($1::text, 'orders', convert_to($1::text, 'UTF8'))"

// place returns the body of a transaction that writes an order.
func place(id string) func(context.Context, *sql.Tx) error {
	return func(ctx context.Context, tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, insertOrder, id)
		return err
	}
}

// cancelled ends the context of a call while its COMMIT waits for the standby, and returns the call's result.
func cancelled(t *testing.T, pair *testkit.Pair, call func(context.Context) error) error {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	result := make(chan error, 1)
	go func() { result <- call(ctx) }()
	testkit.Eventually(t, func() bool { return len(result) > 0 || pair.Waits(commit) }, patience, tick)
	require.Empty(testkit.Promise(t), result, "the call has not waited for the standby")
	cancel()
	testkit.Eventually(t, func() bool { return !pair.Waits(commit) }, patience, tick)
	return testkit.Receive(t, result)
}

// onPrimaryAlone leaves what a cancelled COMMIT leaves, if the standby is cut off.
func onPrimaryAlone(t *testing.T, pair *testkit.Pair, statement string, args ...any) {
	t.Helper()
	tx := testkit.Begin(t, pair.DB)
	testkit.Exec(t, tx, "set local synchronous_commit = local")
	testkit.Exec(t, tx, statement, args...)
	require.NoError(t, tx.Commit())
}

// broker is a Watermill publisher that keeps the ids of its events.
type broker struct {
	refuse func(topic string, msg *message.Message) error // may be nil

	mu  sync.Mutex
	ids []string
}

func (b *broker) Publish(topic string, msgs ...*message.Message) error {
	for _, msg := range msgs {
		if b.refuse != nil {
			if err := b.refuse(topic, msg); err != nil {
				return err
			}
		}
		b.mu.Lock()
		b.ids = append(b.ids, msg.Metadata[event.IDKey])
		b.mu.Unlock()
	}
	return nil
}

func (*broker) Close() error { return nil }

func (b *broker) got() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return testkit.FirstCopies(b.ids)
}

func (b *broker) has(id string) bool { return slices.Contains(b.got(), id) }

// relay is a running forwarder.
type relay struct {
	*forwarder.Forwarder
	log testkit.Log
}

// startRelay returns once the relay has registered.
func startRelay(t testing.TB, db *sql.DB, to message.Publisher, config outbox.SubscriberConfig) *relay {
	t.Helper()
	config.PollInterval, config.MaxBackoff, config.CloseTimeout = 50*time.Millisecond, 200*time.Millisecond, 5*time.Second
	r := &relay{}
	var err error
	r.Forwarder, err = forwarder.NewForwarder(db, to, forwarder.Config{Outbox: config}, &r.log)
	require.NoError(t, err)
	testkit.Run(t, r)
	testkit.Eventually(t, func() bool { return r.Stats().Registered }, patience, tick)
	return r
}

func awaitSent(t testing.TB, db *sql.DB) {
	t.Helper()
	testkit.AwaitQuery(t, db, 0, patience, tick,
		"select count(*) from (select position from millrace.outbox except select position from millrace.outbox_receipt) unsent")
}
