//go:build gate

package defaults_test

import (
	"bytes"
	"database/sql"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/pipeline"
)

const (
	patience = 2 * time.Minute
	tick     = 100 * time.Millisecond
)

func TestAServiceWithoutSettingsSurvivesAFaultADeployAndAKill(t *testing.T) {
	t.Parallel()
	var cases sync.WaitGroup // each case mostly waits for default time limits, so all run at once
	for name, broker := range map[string]pipeline.Broker{"Kafka": "", "PostgreSQL": pipeline.Postgres} {
		for _, way := range []string{declared, transactionalMode, atLeastOnce} {
			cases.Go(func() { t.Run(way+" on "+name, func(t *testing.T) { survive(newBank(t, way, broker)) }) })
		}
	}
	cases.Wait()
}

func survive(b *bank) {
	const atDeploy, atKill, never = 170, 220, -1
	first := b.start(atDeploy)
	b.place(first, 50)
	b.awaitEffects()

	testkit.Exec(b.t, b.db, "update provider set up = false")
	b.place(first, 50)
	b.await("select exists (select from refused group by n having count(*) > 8)") // more than two rounds
	testkit.Exec(b.t, b.db, "update provider set up = true")
	b.place(first, 100)

	b.await("select exists (select from hanging where n = $1)", atDeploy)
	second := b.start(atKill)
	first.stop(b.t)
	b.place(second, 50)

	b.await("select exists (select from hanging where n = $1)", atKill)
	second.kill(b.t)
	third := b.start(never)
	b.place(third, 50)
	b.awaitEffects()
	third.stop(b.t)

	b.judge()
}

// bank is a database with the processes of one service.
type bank struct {
	t       *testing.T
	db      *sql.DB
	service service
	placed  int
}

func newBank(t *testing.T, way string, broker pipeline.Broker) *bank {
	db, dsn := testkit.Database(t)
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{}))
	testkit.Exec(t, db, tables)
	s := service{Way: way, DSN: dsn, Broker: broker, Topic: "deposits", Consumer: "bookkeeping"}
	if broker != pipeline.Postgres {
		s.Brokers, s.Topic, s.Consumer = testkit.Kafka(t), testkit.Topic(t, 3), testkit.Group(t)
	}
	return &bank{t: t, db: db, service: s}
}

func (b *bank) place(through *process, deposits int) {
	b.t.Helper()
	for range deposits {
		_, err := fmt.Fprintln(through.input, b.placed)
		require.NoError(b.t, err)
		b.placed++
	}
	testkit.AwaitQuery(b.t, b.db, b.placed, patience, tick, "select count(*) from placed")
}

func (b *bank) await(condition string, args ...any) {
	b.t.Helper()
	testkit.AwaitQuery(b.t, b.db, true, patience, tick, condition, args...)
}

// awaitEffects waits for the last deposit of each account. An earlier one that is missing then is lost or late.
func (b *bank) awaitEffects() {
	b.t.Helper()
	testkit.AwaitQuery(b.t, b.db, accounts, patience, tick, "select count(distinct n) from effect where n >= $1", b.placed-accounts)
}

func (b *bank) judge() {
	none := func(what, query string) {
		assert.Empty(testkit.Promise(b.t), testkit.Column[int](b.t, b.db, query), what)
	}
	none("lost deposits", "select n from placed except select n from effect")
	none("accounts out of order", `select account from (select account, n, min(seq) as seq from effect group by account, n) as first_effect
		group by account having array_agg(n order by seq) <> array_agg(n order by n)`)
	none("accounts that end with an old deposit", "select account from effect group by account having (array_agg(n order by seq desc))[1] <> max(n)")
	if b.service.Way != atLeastOnce { // there, a kill repeats the latest events of a key
		none("duplicated deposits", "select n from effect group by n having count(*) > 1")
	}
	assert.Zero(b.t, testkit.Scan[int](b.t, b.db, "select count(*) from millrace.inbox where state = 'dead'"), "dead letters")
}

// process is a running service. It cannot outlive the test, because it stops when its input ends.
type process struct {
	cmd   *exec.Cmd
	input io.WriteCloser
}

func (b *bank) start(hangsAt int) *process {
	s := b.service
	s.HangsAt = hangsAt
	description, err := json.Marshal(s)
	require.NoError(b.t, err)
	executable, err := os.Executable()
	require.NoError(b.t, err)
	var logged bytes.Buffer
	p := &process{cmd: exec.Command(executable)}
	p.cmd.Env, p.cmd.Stderr = append(os.Environ(), serviceVariable+"="+string(description)), &logged
	p.input, err = p.cmd.StdinPipe()
	require.NoError(b.t, err)
	require.NoError(b.t, p.cmd.Start())
	b.t.Cleanup(func() {
		if p.cmd.ProcessState == nil {
			p.kill(b.t)
		}
		if b.t.Failed() {
			b.t.Logf("the log of process %d:\n%s", p.cmd.Process.Pid, &logged)
		}
	})
	return p
}

func (p *process) stop(t *testing.T) {
	require.NoError(t, p.input.Close())
	require.NoError(t, p.cmd.Wait())
}

func (p *process) kill(t *testing.T) {
	require.NoError(t, p.cmd.Process.Kill())
	assert.EqualError(t, p.cmd.Wait(), "signal: killed")
}
