package outbox

import (
	"database/sql"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

// listen starts a listener and returns once it listens.
func listen(t *testing.T, dsn string, change func(*listener)) *listener {
	t.Helper()
	config := SubscriberConfig{DirectURL: dsn, MinBackoff: time.Millisecond, MaxBackoff: 10 * time.Millisecond}
	config.setDefaults()
	l := newListener(config, watermill.NopLogger{})
	if change != nil {
		change(l)
	}
	l.start()
	t.Cleanup(l.Close)
	hear(t, l)
	return l
}

// hear waits for a wake-up.
func hear(t *testing.T, l *listener) {
	t.Helper()
	testkit.Await(t, l.wakeUps, 30*time.Second, "no wake-up")
}

func insertIn(t *testing.T, tx *sql.Tx, id string) {
	t.Helper()
	testkit.Exec(t, tx, `insert into millrace.outbox (event_id, topic, payload) values ($1, 'orders', 'x')`, id)
}

func bucketLocks(t *testing.T, db *sql.DB) int {
	t.Helper()
	return testkit.Scan[int](t, db, `select count(*) from pg_locks where locktype = 'advisory'
		and database = (select oid from pg_database where datname = current_database())
		and classid = 'millrace.outbox'::regclass::oid`)
}

func setClock(t *testing.T, db *sql.DB, time string) {
	t.Helper()
	testkit.Exec(t, db, `create or replace function millrace.clock() returns timestamptz language sql volatile as $$ select `+time+` $$`)
}

func TestAnEventWakesTheRelayWhenItCommits(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	l := listen(t, dsn, nil)
	insertEvents(t, db, 100)
	hear(t, l)
	require.Empty(t, l.wakeUps, "one statement, one wake-up")
	tx := testkit.Begin(t, db)
	insertIn(t, tx, "a")
	require.NoError(t, tx.Commit())
	hear(t, l)
}

func TestTwoTransactionsOfOneMomentDoNotWaitForEachOther(t *testing.T) {
	db, dsn := testkit.MigratedDatabase(t)
	l := listen(t, dsn, nil)
	setClock(t, db, `timestamptz '2020-01-01'`)
	first, second := testkit.Begin(t, db), testkit.Begin(t, db)
	insertIn(t, first, "first")
	insertIn(t, second, "second")
	require.Equal(t, 1, bucketLocks(t, db))
	require.NoError(t, second.Commit())
	require.Empty(t, l.wakeUps)
	require.NoError(t, first.Commit())
	hear(t, l)
}

func TestATransactionThatStaysOpenSilencesNobody(t *testing.T) {
	db, dsn := testkit.MigratedDatabase(t)
	l := listen(t, dsn, nil)
	open := testkit.Begin(t, db)
	setClock(t, db, `timestamptz '2020-01-01 00:00:00.01'`)
	insertIn(t, open, "open")
	setClock(t, db, `timestamptz '2020-01-01 00:00:00.06'`)
	insertEvents(t, db, 1)
	hear(t, l)
	require.Equal(t, 1, bucketLocks(t, db), "of the one that is open")
}

func TestATransactionThatWritesForHoursTakesOneLock(t *testing.T) {
	db, dsn := testkit.MigratedDatabase(t)
	l := listen(t, dsn, nil)
	tx := testkit.Begin(t, db)
	for n, id := range []string{"a", "b", "c"} {
		setClock(t, db, `timestamptz '2020-01-01' + interval '1 s' * `+string(rune('0'+n)))
		insertIn(t, tx, id)
	}
	require.Equal(t, 1, bucketLocks(t, db))
	require.NoError(t, tx.Commit())
	hear(t, l)
}

func TestATransactionNotesItsLockOnlyAfterItsFirstMoments(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	l := listen(t, dsn, nil)
	setClock(t, db, `now() + current_setting('test.age')::interval`)
	tx := testkit.Begin(t, db)
	for _, step := range []struct {
		age, noted string
		locks      int
	}{{"0ms", "", 1}, {"1s", "on", 2}, {"1h", "on", 2}} {
		testkit.Exec(t, tx, "set local test.age = '"+step.age+"'")
		insertIn(t, tx, step.age)
		require.Equal(t, step.noted, testkit.Scan[string](t, tx,
			`select coalesce(current_setting('millrace.woken_' || 'millrace.outbox'::regclass::oid, true), '')`), step.age)
		require.Equal(t, step.locks, bucketLocks(t, db), step.age)
	}
	require.NoError(t, tx.Commit())
	hear(t, l)
}

func TestARolledBackSavepointTakesNoWakeUpWithIt(t *testing.T) {
	db, dsn := testkit.MigratedDatabase(t)
	l := listen(t, dsn, nil)
	tx := testkit.Begin(t, db)
	testkit.Exec(t, tx, "savepoint s")
	insertIn(t, tx, "a")
	testkit.Exec(t, tx, "rollback to savepoint s")
	insertIn(t, tx, "b")
	require.NoError(t, tx.Commit())
	hear(t, l)
	tx = testkit.Begin(t, db)
	insertIn(t, tx, "c")
	require.NoError(t, tx.Rollback())
	require.Zero(t, bucketLocks(t, db))
	require.Empty(t, l.wakeUps)
}

func TestALostConnectionIsReplacedAndSaidOnce(t *testing.T) {
	db, dsn := testkit.MigratedDatabase(t)
	logger := watermill.NewCaptureLogger()
	l := listen(t, dsn, func(l *listener) { l.config.Logger = logger })
	insertEvents(t, db, 1)
	hear(t, l)
	testkit.Exec(t, db, `select pg_terminate_backend(pid) from pg_stat_activity where datname = current_database() and application_name = 'millrace wake-up'`)
	hear(t, l) // it is back, and something may have been missed
	require.Len(t, logger.Captured()[watermill.ErrorLogLevel], 1)
	require.Len(t, logger.Captured()[watermill.InfoLogLevel], 1)
	tx := testkit.Begin(t, db)
	insertIn(t, tx, "a")
	require.NoError(t, tx.Commit())
	hear(t, l)
}

// A connection can die silently, for example when the server loses power or a firewall drops it.
func TestAConnectionThatFallsSilentIsNoticed(t *testing.T) {
	db, dsn := testkit.MigratedDatabase(t)
	proxy, through := testkit.NewProxy(t, dsn)
	l := listen(t, through, func(l *listener) { l.config.ProbeInterval, l.config.AnswerBound = 20*time.Millisecond, time.Second })
	require.Eventually(t, func() bool {
		return testkit.Scan[bool](t, db, `select exists (select from pg_stat_activity where datname = current_database()
			and application_name = 'millrace wake-up' and query = '')`)
	}, time.Minute, 5*time.Millisecond, "it is probed, and the probe is answered")
	back := proxy.Silence()
	back() // only later connections work
	hear(t, l)
	insertEvents(t, db, 1)
	hear(t, l)
}

func TestCloseWaitsForNoAnswer(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer silent.Close()
	l := newListener(SubscriberConfig{DirectURL: "postgres://u:s3cret@" + silent.Addr().String() + "/d?sslmode=disable"}, watermill.NopLogger{})
	l.config.AnswerBound = time.Hour
	l.start()
	conn, err := silent.Accept()
	require.NoError(t, err)
	defer conn.Close()
	l.Close()
}

func TestTheConnectionStringIsNeverShown(t *testing.T) {
	const secret = "s3cret"
	for _, bad := range []string{"postgres://u:" + secret + "@h:port/d", "postgres://u:" + secret + "@h/d?sslmode=" + secret, "password=" + secret + " x"} {
		err := SubscriberConfig{DirectURL: bad}.Validate()
		require.ErrorContains(t, err, "DirectURL", bad)
		require.NotContains(t, err.Error(), secret)
	}
	gone, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	require.NoError(t, gone.Close())
	logger := watermill.NewCaptureLogger()
	config := SubscriberConfig{DirectURL: "postgres://" + secret + ":" + secret + "@" + gone.Addr().String() + "/" + secret}
	config.setDefaults()
	l := newListener(config, logger)
	l.start()
	require.Eventually(t, func() bool { return len(logger.Captured()[watermill.ErrorLogLevel]) > 0 }, time.Minute, 5*time.Millisecond)
	l.Close()
	err = logger.Captured()[watermill.ErrorLogLevel][0].Err
	require.ErrorContains(t, err, "refused")
	require.NotContains(t, err.Error(), secret)
}

func TestEachSchemaHasAChannelThatFits(t *testing.T) {
	require.Equal(t, "outbox_wake_up_millrace", wakeUpChannel("millrace"))
	require.Len(t, wakeUpChannel(strings.Repeat("x", 63)), 63)
}

func TestAnotherSchemaNotifiesOnItsOwnChannel(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	for _, schema := range []string{"order", strings.Repeat("x", 63)} {
		require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{Schema: schema}))
		l := listen(t, dsn, func(l *listener) { l.config.Channel = wakeUpChannel(schema) })
		testkit.Exec(t, db, `insert into "`+schema+`".outbox (event_id, topic) values ('a', 'orders')`)
		hear(t, l)
	}
}

func TestAMutedListenerHearsNothingAndWakesTheRelayWhenItListensAgain(t *testing.T) {
	db, dsn := testkit.MigratedDatabase(t)
	l := listen(t, dsn, nil)
	l.mute(true)
	require.Eventually(t, func() bool {
		return testkit.Scan[bool](t, db, `select exists (select from pg_stat_activity where datname = current_database()
			and query = 'unlisten *' and state = 'idle')`)
	}, 30*time.Second, 5*time.Millisecond)
	insertEvents(t, db, 1)

	l.mute(false)
	hear(t, l)
	require.Zero(t, l.stats.wakeUps.Load())
	tx := testkit.Begin(t, db)
	insertIn(t, tx, "a")
	require.NoError(t, tx.Commit())
	hear(t, l)
	require.EqualValues(t, 1, l.stats.wakeUps.Load())
}
