//go:build gate

package inbox_test

import (
	"context"
	"database/sql"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// everyWay runs an effect alone, without PREPARE, as a parked event and in a batch, and returns the errors by way. Sessions have the
// setting, if the server knows it. Another transaction holds a lock on the table "locked" and on the row of "account".
func everyWay(t *testing.T, driver, setting, value string, limits inbox.Limits, f effect) map[string]error {
	t.Helper()
	r := newBatchRig(t, driver, inbox.BatchConfig{Size: 2, Limits: limits})
	plain, err := inbox.NewStore(r.db, inbox.Config{})
	require.NoError(t, err)
	park(t, plain, keyed("parked", "a"))
	testkit.Exec(t, r.db, "create table locked (); create table account as select 1 as n")
	holder, err := r.db.Begin()
	require.NoError(t, err)
	defer holder.Rollback() //nolint:errcheck // the end of the test
	testkit.Exec(t, holder, "lock table locked; update account set n = 2")
	testkit.Exec(t, r.db, `do $$ begin if current_setting('`+setting+`', true) is not null then
		execute format('alter database %I set `+setting+` = %L', current_database(), '`+value+`'); end if; end $$`)
	unprepared, err := inbox.NewStore(r.pool, inbox.Config{NoPrepare: true})
	require.NoError(t, err)

	errs := map[string]error{}
	_, errs["alone"] = r.store.Once(t.Context(), paid("alone"), limits, f)
	_, errs["unprepared"] = unprepared.Once(t.Context(), paid("unprepared"), limits, f)
	_, errs["parked"] = r.store.Once(t.Context(), emitted(keyed("parked", "a")), limits, f)
	for id, done := range r.together(some(2), func(ctx context.Context, tx *sql.Tx, _ int) error { return f(ctx, tx) }) {
		errs["batch "+id] = done.err
	}
	return errs
}

func executing(statements ...string) effect {
	return func(ctx context.Context, tx *sql.Tx) error {
		for _, statement := range statements {
			if _, err := tx.ExecContext(ctx, statement); err != nil {
				return err
			}
		}
		return nil
	}
}

func TestWaitingForALockIsNoAttemptWhicheverLimitEndsIt(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		driver, setting, value string
		limits                 inbox.Limits
		effect                 effect
		counts                 bool
	}{
		"statement_timeout": {"postgres", "statement_timeout", "900ms", inbox.Limits{}, executing("table locked"), false},
		"HandlerTimeout":    {"pgx", "statement_timeout", "1h", inbox.Limits{HandlerTimeout: time.Second}, executing("table locked"), false},
		"the handler's own limit": {
			"pgx", "statement_timeout", "0", inbox.Limits{}, executing("set local statement_timeout = 400", "select from account for share"), false,
		},
		"a slow statement": {
			"postgres", "statement_timeout", "1min", inbox.Limits{}, executing("set local statement_timeout = 100", "select pg_sleep(9)"), true,
		},
		"a slow transaction": {
			"pgx", "transaction_timeout", "600ms", inbox.Limits{HandlerTimeout: time.Second}, executing("select pg_sleep(9)"), true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for way, err := range everyWay(t, c.driver, c.setting, c.value, c.limits, c.effect) {
				require.Error(t, err, way)
				require.Equal(t, c.counts, !inbox.IsInfrastructure(err), "%s: %v", way, err)
			}
		})
	}
}

func TestCommitsThatLetAnOffsetMoveAreDurable(t *testing.T) {
	t.Parallel()
	for value, expected := range map[string]string{"off": "on", "remote_apply": "remote_apply"} {
		check := executing("do $$ begin assert current_setting('synchronous_commit') = '" + expected + "'; end $$")
		for way, err := range everyWay(t, "postgres", "synchronous_commit", value, inbox.Limits{}, check) {
			require.NoError(t, err, way)
		}
		_, dsn := testkit.MigratedDatabase(t)
		store, err := inbox.NewStore(testkit.Open(t, "pgx", dsn+"&synchronous_commit="+value), inbox.Config{})
		require.NoError(t, err)
		_, err = store.Bury(t.Context(), paid("e-1"), inbox.Death{}, func(ctx context.Context, tx *sql.Tx, _ int) error { return check(ctx, tx) })
		require.NoError(t, err)
	}
}

func TestNoPrepareLeavesNoStatementInTheSession(t *testing.T) {
	t.Parallel()
	store, err := inbox.NewStore(testkit.Migrated(t), inbox.Config{NoPrepare: true})
	require.NoError(t, err)
	check := executing("do $$ begin assert not exists (table pg_prepared_statements); end $$")
	for _, expected := range []inbox.Outcome{inbox.Applied, inbox.Duplicate} {
		outcome, err := store.Once(t.Context(), paid("e-1"), inbox.Limits{}, check)
		require.NoError(t, err)
		require.Equal(t, expected, outcome)
	}
	park(t, store, keyed("e-2", "a"))
	_, err = store.Once(t.Context(), keyed("e-3", "a"), inbox.Limits{}, check)
	require.ErrorIs(t, err, inbox.ErrBlocked)
}

// oneSession returns a Store and its pool of one connection.
func oneSession(t *testing.T) (*inbox.Store, *sql.DB) {
	t.Helper()
	db := testkit.Migrated(t)
	db.SetMaxOpenConns(1)
	store, err := inbox.NewStore(db, inbox.Config{})
	require.NoError(t, err)
	return store, db
}

func TestASettingThatChangesBetweenEventsAppliesToTheNext(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		setting, value string
		limits         inbox.Limits
		expected       string
	}{
		{"synchronous_commit", "off", inbox.Limits{}, "current_setting('synchronous_commit') = 'on'"},
		{"transaction_timeout", "1h", inbox.Limits{}, "coalesce(current_setting('transaction_timeout', true), '0') = '0'"},
		{"statement_timeout", "21s", inbox.Limits{}, "current_setting('lock_timeout') = '7s'"},
		{"lock_timeout", "1h", inbox.Limits{}, "current_setting('lock_timeout') = '10s'"},
		{"lock_timeout", "1h", inbox.Limits{HandlerTimeout: 12 * time.Second}, "current_setting('lock_timeout') = '4s'"},
	} {
		store, db := oneSession(t)
		for n := range 10 { // from the sixth execution on, the session may keep its plan
			_, err := store.Once(t.Context(), paid(strconv.Itoa(n)), inbox.Limits{}, executing())
			require.NoError(t, err)
		}
		testkit.Exec(t, db, "select set_config(name, $2, false) from pg_settings where name = $1", c.setting, c.value)
		outcome, err := store.Once(t.Context(), paid("next"), c.limits, executing("do $$ begin assert "+c.expected+"; end $$"))
		require.NoError(t, err, c.expected)
		require.Equal(t, inbox.Applied, outcome, c.expected)
	}
}
