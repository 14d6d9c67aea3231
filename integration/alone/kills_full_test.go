//go:build full

package alone_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/child"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/pipeline"
	"github.com/millrace-go/millrace/retention"
)

const accounts = 20

func TestMain(m *testing.M) {
	if len(os.Args) != 3 || os.Args[1] != "replica" {
		os.Exit(m.Run())
	}
	if err := replica(os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// replica has the default leases, but keeps rows for seconds. It writes a deposit now and then, while the table account allows that.
func replica(dsn string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	config := onPostgres
	config.Upkeep.Interval, config.Upkeep.Ledger.Lease = 5*time.Second, 5*time.Second
	config.Upkeep.Retention = retention.Config{
		Outbox: 5 * time.Second, Inbox: 20 * time.Second, ReplayHorizon: time.Second, Interval: 3 * time.Second, Lease: 5 * time.Second,
	}
	p, err := pipeline.Open(ctx, dsn, config, nil)
	if err != nil {
		return err
	}
	go func() {
		for range time.Tick(50 * time.Millisecond) {
			_ = p.JoinTx(ctx, func(ctx context.Context, tx *sql.Tx) error { // account counts the commits
				d := deposit{Account: rand.IntN(accounts)}
				if err := tx.QueryRowContext(ctx, "update account set n = n + 1 where id = $1 and open returning n", d.Account).Scan(&d.N); err != nil {
					return err
				}
				return deposited.Publish(ctx, p.Outbox(), d)
			})
		}
	}()
	return errors.Join(consumeInEachWay(p, new(atomic.Bool)), p.Run(ctx), p.Close())
}

func startReplica(t *testing.T, dsn string) *child.Process {
	command, err := child.Self("replica", dsn)
	require.NoError(t, err)
	p, err := child.Start("replica", command)
	require.NoError(t, err)
	t.Cleanup(func() { _, err := p.Terminate(time.Minute); require.NoError(t, err) })
	return p
}

func TestThreeReplicasSurviveThirtyKills(t *testing.T) {
	server := testkit.StartPostgres(t)
	db := testkit.Open(t, "postgres", server.DSN())
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{Shards: testkit.ManyShards}))
	testkit.Exec(t, db, fmt.Sprintf("%s; create table account as select id, 0 as n, true as open from generate_series(0, %d) id", setup, accounts-1))
	replicas := []*child.Process{startReplica(t, server.DSN()), startReplica(t, server.DSN()), startReplica(t, server.DSN())}

	// replace ends the process that reads for a consumer, and returns how long its topic had no reader.
	replace := func(consumer string, end func(*child.Process) error) time.Duration {
		const reader = "split_part(reader, '/', 2)::int from millrace.inbox_lag where consumer = $1"
		await(t, db, "max(seq) > $1 from entry", testkit.Scan[int](t, db, "select coalesce(max(seq), 0) + 200 from entry"))
		await(t, db, "count(reader) = $1 from millrace.inbox_lag", ways)
		n := -1
		testkit.Eventually(t, func() bool {
			pid := testkit.Scan[sql.Null[int]](t, db, "select "+reader, consumer).V
			n = slices.IndexFunc(replicas, func(p *child.Process) bool { return p.PID() == pid })
			return n >= 0
		}, time.Minute, 50*time.Millisecond)
		began := time.Now()
		require.NoError(t, end(replicas[n]))
		await(t, db, "$2 <> "+reader, consumer, replicas[n].PID())
		took := time.Since(began)
		replicas[n] = startReplica(t, server.DSN())
		for _, p := range replicas {
			require.NoError(t, p.Wait(t.Context(), func(ctx context.Context) (runs bool, err error) {
				err = db.QueryRowContext(ctx, `select exists (select from millrace.outbox_relay
					where split_part(name, ':', 2)::int = $1 and lease_until > now())`, p.PID()).Scan(&runs)
				return runs, err
			}))
		}
		return took
	}
	var kills, stops []time.Duration
	var open *sql.Tx
	for n := range 30 {
		consumer := []string{"single", "batch", "slice"}[n%ways]
		kills = append(kills, replace(consumer, (*child.Process).Kill))
		if n%5 == 0 {
			stops = append(stops, replace(consumer, (*child.Process).Stop))
		}
		if n == 12 {
			testkit.Kill(t, server.PID())
			require.NoError(t, server.Stop())
			server = testkit.RestartPostgres(t, server)
			await(t, db, "true")
			open = testkit.Begin(t, db)
			testkit.Exec(t, open, `insert into millrace.outbox (event_id, topic, event_type, payload)
				values ('late', 'deposits', 'deposited', '{"Account": -1, "N": 1}')`)
		}
	}
	require.NoError(t, open.Commit())
	testkit.Exec(t, db, "update account set open = false")
	events := testkit.Scan[int](t, db, "select sum(n) + 1 from account")
	requireOnceAndInOrder(t, db, ways*events)
	t.Logf("%d events, of which the outbox still has %d; the longest hand-over took %s after a kill, and %s after a shutdown",
		events, testkit.Scan[int](t, db, "select count(*) from millrace.outbox"), slices.Max(kills), slices.Max(stops))
	await(t, db, "not exists (select from millrace.outbox union all select from millrace.inbox) and count(*) = 1 from millrace.outbox_log")
}
