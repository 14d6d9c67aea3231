package inbox_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestEffectsRunAtTheChosenLevel(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		r := newBatchRig(t, driver, inbox.BatchConfig{})
		testkit.Exec(t, r.db, "alter database "+testkit.Scan[string](t, r.db, "select quote_ident(current_database())")+
			" set default_transaction_isolation = 'repeatable read'")
		r.pool.SetMaxIdleConns(0) // so each transaction has to prepare its statements, and begins twice
		for chosen, want := range map[inbox.Isolation]string{
			"": "repeatable read", inbox.ReadCommitted: "read committed", inbox.Serializable: "serializable",
			inbox.RepeatableRead: "repeatable read", inbox.DatabaseDefault: "repeatable read",
		} {
			for _, size := range []int{1, 2} {
				testkit.Exec(t, r.db, "truncate millrace.inbox")
				r.rebuild(inbox.Config{Isolation: chosen}, inbox.BatchConfig{Size: size})
				levels := make(chan string, size)
				for _, done := range r.together(some(size), func(ctx context.Context, tx *sql.Tx, _ int) error {
					var level string
					err := tx.QueryRowContext(ctx, "show transaction_isolation").Scan(&level)
					levels <- level
					return err
				}) {
					require.NoError(t, done.err)
					require.Equal(t, want, <-levels)
				}
			}
		}
	})
	require.ErrorContains(t, inbox.Config{Isolation: "snapshot"}.Validate(), `Isolation: "snapshot"`)
}

func TestASerializationFailureRunsTheEffectAgain(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		r := newBatchRig(t, driver, inbox.BatchConfig{})
		r.rebuild(inbox.Config{Isolation: inbox.Serializable}, inbox.BatchConfig{})
		testkit.Exec(t, r.db, "create table account as select 0 as cents")
		calls := 0
		done := r.await(r.once(t.Context(), paid("e-1"), func(ctx context.Context, tx *sql.Tx) error {
			var cents int
			if err := tx.QueryRowContext(ctx, "select cents from account").Scan(&cents); err != nil {
				return err
			}
			if calls++; calls < 3 {
				testkit.Exec(t, r.db, "update account set cents = cents + 10")
			}
			_, err := tx.ExecContext(ctx, "update account set cents = $1", cents+1)
			return err
		}))
		require.Equal(t, result{outcome: inbox.Applied}, done)
		require.Equal(testkit.Promise(t), 21, r.count("select cents from account"))
	})
}

func TestAFollowerThatIsBlockedDuringTheEffectIsReleasedAtEachLevel(t *testing.T) {
	t.Parallel()
	for _, level := range []inbox.Isolation{inbox.ReadCommitted, inbox.RepeatableRead, inbox.Serializable} {
		store, err := inbox.NewStore(testkit.Migrated(t), inbox.Config{Isolation: level})
		require.NoError(t, err)
		park(t, store, keyed("e-1", "a"))
		_, err = store.Once(t.Context(), emitted(keyed("e-1", "a")), inbox.Limits{}, func(context.Context, *sql.Tx) error {
			parkBehind(t, store, keyed("e-2", "a"))
			return nil
		})
		require.NoError(t, err)
		states(t, store, map[string]string{"e-1": "done", "e-2": "parked"})
		_, err = store.Once(t.Context(), keyed("e-3", "a"), inbox.Limits{}, unexpected)
		require.ErrorIs(testkit.Promise(t), err, inbox.ErrBlocked, level)
	}
}

func TestAKeyThatACrashLeftBlockedIsReleasedAtTheNextStart(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	park(t, store, keyed("e-1", "a"))
	parkBehind(t, store, keyed("e-2", "a"))
	testkit.Exec(t, db, "delete from millrace.inbox where event_id = 'e-1'") // it has ended, and its release has not happened
	subscriber, err := inbox.NewSubscriber(db, inbox.SubscriberConfig{Consumer: "projection", SweepInterval: time.Hour}, nil)
	require.NoError(t, err)
	defer subscriber.Close()
	messages, err := subscriber.Subscribe(t.Context(), "orders")
	require.NoError(t, err)
	msg := testkit.Receive(t, messages)
	msg.Ack()
	require.Equal(t, "body of e-2", string(msg.Payload))
}
