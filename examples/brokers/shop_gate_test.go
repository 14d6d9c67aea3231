//go:build gate

package brokers_test

import (
	"bytes"
	"database/sql"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/examples/orders"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

const (
	patience = 3 * time.Minute
	tick     = 50 * time.Millisecond
)

// shopSurvivesKills kills a relay that has sent events without storing their receipts, and a consumer in the middle of a transaction.
// The further faults happen while the next consumer works.
func shopSurvivesKills(t *testing.T, url string, count int, faults ...func()) {
	t.Helper()
	program := build(t)
	db, dsn := testkit.MigratedDatabase(t)
	d, environment := database{t, db}, []string{"DATABASE_URL=" + dsn, "BROKER_URL=" + url, "ORDERS=" + strconv.Itoa(count), "HTTP_ADDRESS=127.0.0.1:0"}
	order := exec.Command(program, "order")
	order.Env = environment
	output, err := order.CombinedOutput()
	require.NoError(t, err, "%s", output)
	require.Equal(t, count, d.count("millrace_demo.orders"))

	killAtReceipt := d.trap("millrace.outbox_receipt_batch")
	killAtReceipt(start(t, environment, program, "relay").kill)
	start(t, environment, program, "relay")

	killAtEffect := d.trap("millrace_demo.effect")
	killAtEffect(start(t, environment, program, "consume").kill)
	consumer := start(t, environment, program, "consume")
	for _, fault := range faults {
		d.await("count(*) >= " + strconv.Itoa(count/4) + " from millrace_demo.effect")
		fault()
	}
	d.await("count(*) >= " + strconv.Itoa(count/2) + " from millrace_demo.effect")
	consumer.kill()
	start(t, environment, program, "consume")
	start(t, environment, program, "consume")

	d.requireEachEffectOnce("count(*) > 0 from millrace.inbox_duplicate")
}

// requireEachEffectOnce replays the shop's dead letter, and waits until all events are handled and the conditions hold.
func (d database) requireEachEffectOnce(conditions ...string) {
	t := d.t
	t.Helper()
	d.await("count(*) = 1 from millrace.inbox where state = 'dead'")
	require.NoError(t, orders.AcceptCurrency(t.Context(), d.db, orders.UnknownCurrency))
	d.replayTheDeadLetter()
	d.await("count(*) >= (select count(*) from millrace.outbox where topic not like '%.dlq') from millrace.inbox where state = 'done'")
	d.await("count(*) >= (select count(*) from millrace.outbox) from millrace.outbox_receipt")
	for _, condition := range conditions {
		d.await(condition)
	}

	promise := testkit.Promise(t)
	require.Zero(promise, d.count(`(select id, generate_series(1, version) from millrace_demo.orders
		except select order_id, version from millrace_demo.effect where consumer = 'order-projection') lost`), "lost changes")
	require.Zero(promise, d.count(`(select event_id from millrace.outbox where topic not like '%.dlq'
		except select event_id from millrace_demo.effect) lost`), "lost events")
	require.Zero(promise, d.count("(select from millrace_demo.effect group by consumer, event_id having count(*) > 1) duplicated"), "duplicated")
	require.Zero(promise, d.count(`(select version < lag(version) over (partition by consumer, order_id order by id) as late
		from millrace_demo.effect) e where late`), "out of order")
	t.Logf("%d effects, %d duplicates dropped", d.count("millrace_demo.effect"), d.count("millrace.inbox_duplicate"))
}

func build(t *testing.T) (program string) {
	t.Helper()
	program = filepath.Join(t.TempDir(), "shop")
	output, err := exec.Command("go", "build", "-buildvcs=false", "-ldflags=-s", "-o", program, "./shop").CombinedOutput()
	require.NoError(t, err, "%s", output)
	return program
}

// process is a program that must not end by itself.
type process struct {
	t      *testing.T
	cmd    *exec.Cmd
	output bytes.Buffer
}

// start runs a program until the test ends, or calls kill or stop.
func start(t *testing.T, environment []string, program string, args ...string) *process {
	t.Helper()
	cmd := exec.Command(program, args...)
	p := &process{t: t, cmd: cmd}
	cmd.Env, cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = environment, t.TempDir(), &p.output, &p.output, endsWithParent
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		if cmd.ProcessState == nil {
			p.kill()
		}
		if t.Failed() {
			t.Logf("%s:\n%s", cmd, p.output.Bytes()[max(0, p.output.Len()-4000):])
		}
	})
	return p
}

// kill sends SIGKILL.
func (p *process) kill() {
	require.NoError(p.t, p.cmd.Process.Kill())
	require.EqualError(p.t, p.cmd.Wait(), "signal: killed", "%s ended by itself:\n%s", p.cmd, &p.output)
}

// stop sends SIGTERM, and requires a clean exit.
func (p *process) stop() {
	require.NoError(p.t, p.cmd.Process.Signal(syscall.SIGTERM))
	defer time.AfterFunc(patience, func() { _ = p.cmd.Process.Kill() }).Stop() // Wait reports it
	require.NoError(p.t, p.cmd.Wait(), "%s did not stop cleanly", p.cmd)
}

// repeat calls step twice a second until the test ends.
func repeat(t *testing.T, step func()) {
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		for {
			select {
			case <-time.After(10 * tick):
				step()
			case <-t.Context().Done():
				return
			}
		}
	})
}

type database struct {
	t  *testing.T
	db *sql.DB
}

func (d database) count(from string) int {
	d.t.Helper()
	return testkit.Scan[int](d.t, d.db, "select count(*) from "+from)
}

func (d database) await(condition string) {
	d.t.Helper()
	var err error
	require.Eventually(d.t, func() (met bool) {
		err = d.db.QueryRow("select " + condition).Scan(&met)
		return met || err != nil
	}, patience, tick, condition)
	require.NoError(d.t, err)
}

// trap blocks writes to a table. Its result waits for a writer, calls kill, and discards the blocked writes.
func (d database) trap(table string) func(kill func()) {
	d.t.Helper()
	tx, err := d.db.BeginTx(d.t.Context(), nil)
	require.NoError(d.t, err)
	testkit.Exec(d.t, tx, "lock table "+table+" in share mode")
	blocked := " from pg_locks where not granted and relation = '" + table + "'::regclass" +
		" and database = (select oid from pg_database where datname = current_database()) and mode = 'RowExclusiveLock'"
	return func(kill func()) {
		d.await("count(*) > 0" + blocked)
		kill()
		d.await("count(pg_terminate_backend(pid)) = 0" + blocked)
		require.NoError(d.t, tx.Rollback())
	}
}

func (d database) replayTheDeadLetter() {
	d.t.Helper()
	var consumer, id string
	require.NoError(d.t, d.db.QueryRow("select consumer, event_id from millrace.inbox where state = 'dead'").Scan(&consumer, &id))
	store, err := inbox.NewStore(d.db, inbox.Config{})
	require.NoError(d.t, err)
	require.NoError(d.t, store.Replay(d.t.Context(), consumer, id, inbox.By{Actor: "ann", Reason: "the cause is fixed"}))
}
