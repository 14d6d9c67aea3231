package testkit

import (
	"database/sql"
	"fmt"
	"net/url"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/service"
)

const standbyTick = 10 * time.Millisecond

// Pair is a primary with a streaming standby, both of the test's own. Only the test's goroutine may use it.
type Pair struct {
	Primary, Standby *service.Postgres

	// DB reaches the present primary as a superuser.
	DB *sql.DB
	// DSN stands for the primary's name in DNS: it changes with MoveName, and open connections do not follow it.
	DSN string

	t         testing.TB
	name, wal *Proxy
}

// StartPair starts a primary with a synchronous standby. Its database is empty. Settings are "name=value".
func StartPair(t testing.TB, settings ...string) *Pair {
	t.Helper()
	config := service.PostgresConfig{
		StateDir: StateDir(t), Version: os.Getenv("MILLRACE_TEST_POSTGRES_VERSION"),
		Settings: pairs(t, append([]string{"shared_buffers=32MB", "wal_keep_size=256MB", "wal_retrieve_retry_interval=100ms"}, settings...)),
	}
	require.NoError(t, copySeed(config.StateDir))
	p := &Pair{t: t, Primary: startPostgres(t, config)}
	p.DB = Open(t, "pgx", p.Primary.DSN())
	p.name, p.DSN = NewProxy(t, p.Primary.DSN())
	p.NewStandby()
	return p
}

// NewStandby starts a copy of the primary as its synchronous standby. It deletes the former standby, or the former primary after Promote.
func (p *Pair) NewStandby() {
	p.t.Helper()
	if p.Standby != nil {
		require.NoError(p.t, p.Standby.Stop())
		require.NoError(p.t, os.RemoveAll(dataDir(p.Standby.Config())))
	}
	p.follow(BaseBackup(p.t, p.Primary))
}

// Rejoin makes the former primary the synchronous standby, at its former address. That needs a clean stop before Promote.
func (p *Pair) Rejoin() {
	p.t.Helper()
	p.follow(p.Standby.Config())
}

func (p *Pair) follow(config service.PostgresConfig) {
	p.t.Helper()
	var through string
	p.wal, through = NewProxy(p.t, p.Primary.DSN())
	writeData(p.t, config, "standby.signal", "")
	writeData(p.t, config, "postgresql.auto.conf", fmt.Sprintf("primary_conninfo = '%s&application_name=spare'", through))
	p.Standby = startPostgres(p.t, config)
	p.SetSynchronous(true)
}

// SetSynchronous says whether commits wait for the standby, which must be connected.
func (p *Pair) SetSynchronous(wait bool) {
	p.t.Helper()
	names, state := "''", "async"
	if wait {
		names, state = "spare", "sync"
	}
	Exec(p.t, p.DB, "alter system set synchronous_standby_names = "+names)
	Exec(p.t, p.DB, "select pg_reload_conf()")
	Exec(p.t, p.DB, "checkpoint") // the checkpointer is the process that makes commits wait
	written := Scan[string](p.t, p.DB, "select pg_current_wal_flush_lsn()::text")
	AwaitQuery(p.t, p.DB, true, time.Minute, standbyTick,
		"select exists (select from pg_stat_replication where state = 'streaming' and sync_state = $1 and replay_lsn >= $2::pg_lsn)", state, written)
}

// CutOff keeps all further WAL from the standby, until back is called.
func (p *Pair) CutOff() (back func()) {
	wal := p.wal
	speak := wal.Silence()
	return func() {
		speak()
		wal.Cut()
	}
}

// Waits reports whether a statement that matches the regular expression waits for the standby.
func (p *Pair) Waits(statement string) bool {
	return Scan[bool](p.t, p.DB, "select exists (select from pg_stat_activity where wait_event = 'SyncRep' and query ~* $1)", statement)
}

// Crash ends all processes of the primary at once.
func (p *Pair) Crash() {
	p.t.Helper()
	require.NoError(p.t, syscall.Kill(p.Primary.PID(), syscall.SIGQUIT))
	require.Eventually(p.t, func() bool { return !service.Alive(p.Primary.PID()) }, time.Minute, standbyTick)
}

// Promote stops the primary, unless it has crashed, and swaps the two servers. The new primary waits for no standby.
func (p *Pair) Promote() {
	p.t.Helper()
	require.NoError(p.t, p.Primary.Stop())
	p.wal.Cut()
	p.Primary, p.Standby = p.Standby, p.Primary
	p.DB = Open(p.t, "pgx", p.Primary.DSN())
	require.True(p.t, Scan[bool](p.t, p.DB, "select pg_promote()"))
}

// MoveName makes DSN lead to the present primary.
func (p *Pair) MoveName() { p.name.Lead(p.t, p.Primary.DSN()) }

// FailOver crashes the primary, promotes the standby and moves the name.
func (p *Pair) FailOver() {
	p.t.Helper()
	p.Crash()
	p.Promote()
	p.MoveName()
}

// WithHostFirst returns dsn with the host of another address in front of its own.
func WithHostFirst(t testing.TB, other, dsn string) string {
	t.Helper()
	first, err := url.Parse(other)
	require.NoError(t, err)
	both, err := url.Parse(dsn)
	require.NoError(t, err)
	both.Host = first.Host + "," + both.Host
	return both.String()
}
