//go:build gate

package wakeup_test

import (
	"context"
	"database/sql"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/millrace-go/millrace/internal/database/presence"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/outbox/internal/wakeup"
)

const (
	patience = time.Minute
	tick     = 20 * time.Millisecond
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// process has a pool, a connection for wake-ups, and one holder. Each of the two ways to the database has its own proxy.
type process struct {
	t                 *testing.T
	name              string
	db                *sql.DB
	poolWay, wakeUps  *testkit.Proxy
	dsn               string
	log               testkit.Log
	looks, connection atomic.Int64
	stop              func()

	mu       sync.Mutex
	released []string
}

func start(t *testing.T, driver, dsn, scope, name string) *process {
	p := &process{t: t, name: name, dsn: dsn}
	var poolDSN, directURL string
	p.poolWay, poolDSN = testkit.NewProxy(t, dsn)
	p.wakeUps, directURL = testkit.NewProxy(t, dsn)
	p.db = testkit.Open(t, driver, poolDSN)
	p.db.SetMaxOpenConns(1)
	listener := wakeup.Listen(wakeup.Config{
		URL: directURL, Channel: "test", Logger: &p.log, DB: p.db, Presence: presence.Of(p.db, "millrace"), Connections: &p.connection,
		MinBackoff: 100 * time.Millisecond, MaxBackoff: 10 * time.Second, OnNotified: func(string) {},
	})
	stopWatching := presence.Watch(p.db, "millrace", presence.Holder{Scope: scope, Name: p.looking, Release: p.release, Logger: &p.log})
	p.stop = sync.OnceFunc(func() {
		stopWatching()
		listener.Close()
	})
	t.Cleanup(p.stop)
	testkit.EventuallyEqual(t, 1, p.connection.Load, patience, tick)
	return p
}

// looking is called once for each look, and for each Enlist.
func (p *process) looking() string {
	p.looks.Add(1)
	return p.name
}

func (p *process) release(_ context.Context, name string) (had bool, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.released = append(p.released, name)
	return true, nil
}

func (p *process) hasReleased() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.released)
}

// block closes the connections of a way, and refuses further ones.
func (p *process) block(way *testkit.Proxy) {
	way.Lead(p.t, testkit.Listen(p.t, p.dsn, func(client net.Conn, _ string) { client.Close() }))
	way.Cut()
}

// kill looks to the database like the end of the process.
func (p *process) kill() {
	p.block(p.poolWay)
	p.block(p.wakeUps)
}

// fillPool takes the pool's only connection until the test ends.
func (p *process) fillPool() {
	conn, err := p.db.Conn(p.t.Context())
	require.NoError(p.t, err)
	p.t.Cleanup(func() { conn.Close() })
}

// releasesNothing waits for twice as many looks as a takeover needs.
func (p *process) releasesNothing() {
	p.t.Helper()
	enough := p.looks.Load() + 6
	testkit.Eventually(p.t, func() bool { return p.looks.Load() >= enough }, patience, tick)
	require.Empty(p.t, p.hasReleased())
}

func awaitEnlisted(t *testing.T, db *sql.DB, names string) {
	t.Helper()
	testkit.AwaitQuery(t, db, names, patience, tick, "select concat(string_agg(name, ' ' order by name)) from millrace.process_presence")
}

func TestTheWorkOfAKilledProcessIsReleasedOnceByItsOwnScope(t *testing.T) {
	t.Parallel()
	for _, driver := range []string{"postgres", "pgx"} {
		t.Run(driver, func(t *testing.T) {
			t.Parallel()
			db, dsn := testkit.MigratedDatabase(t)
			relay := testkit.As(t, dsn, migrations.Relay)
			victim := start(t, driver, relay, presence.RelayScope, "victim")
			survivor := start(t, driver, relay, presence.RelayScope, "survivor")
			member := start(t, driver, testkit.As(t, dsn, migrations.Consumer), presence.GroupScope("billing"), "member")
			awaitEnlisted(t, db, "member survivor victim")

			victim.kill()
			awaitEnlisted(t, db, "member survivor")
			require.Equal(t, []string{"victim"}, survivor.hasReleased())
			require.Len(t, survivor.log.Lines("was killed"), 1)
			require.Empty(t, member.hasReleased())
		})
	}
}

// After 60 looks, an absent name is deleted. So it outlasts the new names only if they neither wait for looks nor count as looks.
func TestANewNameIsEnlistedBetweenTheLooks(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	p := start(t, "pgx", dsn, presence.RelayScope, "relay")
	testkit.Exec(t, db, "insert into millrace.process_presence (scope, name, lock) values ('group other', 'absent', 1)")
	var id atomic.Int64
	name := func() string { return fmt.Sprint("member", id.Load()) }
	defer presence.Watch(p.db, "millrace", presence.Holder{Scope: presence.GroupScope("billing"), Name: name, Logger: &p.log})()
	for range 65 {
		id.Add(1)
		presence.Of(p.db, "millrace").Enlist()
		testkit.AwaitQuery(t, db, 1, patience, tick, "select count(*) from millrace.process_presence where name = $1", name())
	}
	require.Equal(t, 1, testkit.Scan[int](t, db, "select count(*) from millrace.process_presence where name = 'absent'"))
}

func TestALivingProcessIsNotTakenForDead(t *testing.T) {
	t.Parallel()
	for name, trouble := range map[string]func(t *testing.T, db *sql.DB, living, other *process){
		"it loses the connection for wake-ups, and cannot open it again": func(_ *testing.T, _ *sql.DB, living, _ *process) {
			living.block(living.wakeUps)
		},
		"it loses that connection while its pool is full": func(_ *testing.T, _ *sql.DB, living, _ *process) {
			living.fillPool()
			living.wakeUps.Cut()
		},
		"it stops while its pool is full": func(_ *testing.T, _ *sql.DB, living, _ *process) {
			living.fillPool()
			living.stop()
		},
		"all lose their connections, and it comes back last": func(_ *testing.T, _ *sql.DB, living, other *process) {
			living.kill()
			other.poolWay.Cut()
			other.wakeUps.Cut()
		},
		"it loses all connections, and the server refuses logins": func(t *testing.T, db *sql.DB, living, other *process) {
			testkit.Exec(t, db, "alter role "+testkit.Scan[string](t, other.db, "select current_user")+" connection limit 0")
			living.poolWay.Cut()
			living.wakeUps.Cut()
		},
		"the server ends idle sessions": func(t *testing.T, db *sql.DB, living, other *process) {
			testkit.Exec(t, db, "alter role "+testkit.Scan[string](t, other.db, "select current_user")+" set idle_session_timeout = 300")
			living.wakeUps.Cut()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db, dsn := testkit.MigratedDatabase(t)
			relay := testkit.As(t, dsn, migrations.Relay)
			living := start(t, "pgx", relay, presence.RelayScope, "living")
			other := start(t, "pgx", relay, presence.RelayScope, "other")
			awaitEnlisted(t, db, "living other")
			trouble(t, db, living, other)
			other.releasesNothing()
		})
	}
}

// A proxy or a job can end idle connections again and again. While the pool is full, only the next connection protects the process.
func TestRepeatedCutsDoNotDelayTheLock(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	living := start(t, "pgx", dsn, presence.RelayScope, "living")
	other := start(t, "pgx", dsn, presence.RelayScope, "other")
	awaitEnlisted(t, db, "living other")
	living.fillPool()
	for range 8 { // a pause that doubled each time would reach 5 s
		testkit.EventuallyEqual(t, 1, living.connection.Load, patience, tick)
		<-time.After(1200 * time.Millisecond)
		living.wakeUps.Cut()
		<-time.After(tick)
	}
	other.releasesNothing()
}

func TestTheRowsOfAnotherDatabaseOrAnEarlierServerProveNothing(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, `insert into millrace.process_presence (scope, name, lock, database, server_started) values
		('relay', 'copied', 1, 'original', default), ('relay', 'restarted', 2, default, now() - interval '1 year'), ('relay', 'killed', 3, default, default)`)
	successor := start(t, "postgres", dsn, presence.RelayScope, "successor")
	awaitEnlisted(t, db, "successor")
	require.Equal(t, []string{"killed"}, successor.hasReleased())
}

func TestAProcessThatCannotHoldTheLockListensAndEnlistsNothing(t *testing.T) {
	t.Parallel()
	for name, address := range map[string]func(t *testing.T, db *sql.DB, dsn string) string{
		"behind a pooler": func(t *testing.T, _ *sql.DB, dsn string) string { return testkit.PgBouncer(t, dsn) },
		"without the privilege": func(t *testing.T, db *sql.DB, dsn string) string {
			testkit.Exec(t, db, "revoke execute on function pg_advisory_lock_shared(bigint) from public")
			return testkit.As(t, dsn, migrations.Relay)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db, dsn := testkit.MigratedDatabase(t)
			unlisted := start(t, "postgres", address(t, db, dsn), presence.RelayScope, "unlisted")
			other := start(t, "postgres", dsn, presence.RelayScope, "other")
			awaitEnlisted(t, db, "other")
			require.Equal(t, 1, testkit.Scan[int](t, db, `select count(distinct (classid, objid)) from pg_locks l
				join pg_database d on d.oid = l.database where locktype = 'advisory' and datname = current_database()`))
			require.Zero(t, unlisted.looks.Load())
			unlisted.kill()
			other.releasesNothing()
		})
	}
}

func TestARoleEnlistsOnlyTheWorkThatItCanDo(t *testing.T) {
	t.Parallel()
	_, dsn := testkit.MigratedDatabase(t)
	relay := testkit.Open(t, "postgres", testkit.As(t, dsn, migrations.Relay))
	consumer := testkit.Open(t, "postgres", testkit.As(t, dsn, migrations.Consumer, migrations.Writer))
	const enlist = "insert into millrace.process_presence (scope, name, lock) values ('%s', 'name', 1)"
	for scope, roles := range map[string]struct{ may, mayNot *sql.DB }{
		presence.RelayScope: {relay, consumer}, presence.CursorScope: {consumer, relay}, presence.GroupScope("billing"): {consumer, relay},
	} {
		_, err := roles.mayNot.ExecContext(t.Context(), fmt.Sprintf(enlist, scope))
		require.ErrorContains(t, err, "permission denied")
		testkit.Exec(t, roles.may, fmt.Sprintf(enlist, scope))
	}
	for _, statement := range []string{"update millrace.process_presence set lock = 2", "update millrace.outbox_relay set lease_until = now()"} {
		_, err := consumer.ExecContext(t.Context(), statement)
		require.ErrorContains(t, err, "permission denied")
	}
}

// The owner's default privileges can give a role every privilege on a table that a migration adds.
func TestAConsumerWithEveryRightOnTheTableCannotChangeARelaysRow(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	consumer := testkit.Open(t, "postgres", testkit.As(t, dsn, migrations.Consumer))
	testkit.Exec(t, db, "grant all on millrace.process_presence to "+testkit.Scan[string](t, consumer, "select current_user"))
	testkit.Exec(t, db, "insert into millrace.process_presence (scope, name, lock) values ('relay', 'a', 1), ('cursor', 'b', 2)")
	for _, change := range []string{"lock = 3 where name = 'a'", "scope = 'relay' where name = 'b'"} {
		_, err := consumer.ExecContext(t.Context(), "update millrace.process_presence set "+change)
		require.ErrorContains(t, err, "permission denied for the scope relay")
	}
}
