//go:build full

package shards_test

import (
	"bytes"
	"database/sql"
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/service/supervision"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

const (
	patience = 3 * time.Minute
	tick     = 10 * time.Millisecond

	sent   = "select count(*) from millrace.outbox_receipt"
	billed = "select count(*) from millrace.inbox"
)

var shards = []string{"east", "west"}

// system has the three databases, a broker and the programs. All services have the same list of peers.
type system struct {
	t           *testing.T
	programs    string
	brokers     []string
	db          map[string]*sql.DB
	dsn         map[string]string
	environment []string
}

func newSystem(t *testing.T) *system {
	s := &system{t: t, programs: t.TempDir(), db: map[string]*sql.DB{}, dsn: map[string]string{}}
	output, err := exec.Command("go", "build", "-ldflags=-s -w", "-o", s.programs, "../../examples/shards", "../../cmd/app/millrace").CombinedOutput()
	require.NoError(t, err, "%s", output)
	s.newKafka()
	for _, name := range []string{"east", "west", "billing"} {
		s.db[name], s.dsn[name] = testkit.MigratedDatabase(t)
		s.announce(name)
	}
	return s
}

// announce gives a service's database to the others as a peer. Of two settings with one name, the later one counts.
func (s *system) announce(name string) {
	setting := strings.ToUpper(name) + "_DATABASE_URL=" + testkit.As(s.t, s.dsn[name], migrations.Peer)
	s.environment = append(s.environment, setting, "MILLRACE_PEERS_"+setting)
}

// newKafka gives the services that start later an empty broker of their own, because the topics have fixed names.
func (s *system) newKafka() {
	s.brokers = testkit.StartKafka(s.t).Brokers()
	for _, shard := range shards {
		testkit.MakeTopic(s.t, s.brokers, "orders."+shard, 2)
	}
	s.environment = append(s.environment, "KAFKA_BROKERS="+s.brokers[0], "MILLRACE_KAFKA_BROKERS="+s.brokers[0])
}

func (s *system) command(program, service string, args ...string) *exec.Cmd {
	cmd := exec.Command(filepath.Join(s.programs, program), args...)
	cmd.Env = append([]string{"DATABASE_URL=" + s.dsn[service], "MILLRACE_DATABASE_URL=" + s.dsn[service]}, s.environment...)
	cmd.SysProcAttr = supervision.BoundToSupervisor()
	return cmd
}

// start runs a service until kill is called or the test ends.
func (s *system) start(name string, ordersEach int) (kill func()) {
	cmd, log := s.command("shards", name, "--orders", fmt.Sprint(ordersEach), name), &bytes.Buffer{}
	cmd.Stderr = log
	require.NoError(s.t, cmd.Start())
	kill = sync.OnceFunc(func() {
		require.NoError(s.t, cmd.Process.Kill())
		require.ErrorContains(s.t, cmd.Wait(), "killed", "%s", log)
		if s.t.Failed() {
			s.t.Log(name, log)
		}
	})
	s.t.Cleanup(kill)
	return kill
}

func (s *system) await(name, count string, want int) {
	s.t.Helper()
	require.Eventually(s.t, func() bool { return testkit.Scan[int](s.t, s.db[name], count) >= want }, patience, 10*tick, "%s: %s", name, count)
}

func (s *system) billedOnceInOrder(orders int) {
	s.t.Helper()
	s.await("billing", billed, orders)
	require.Equal(testkit.Promise(s.t), orders, testkit.Scan[int](s.t, s.db["billing"], "select count(*) from invoice"))
	require.Zero(testkit.Promise(s.t), testkit.Scan[int](s.t, s.db["billing"], `select count(*)
		from (select number, row_number() over (partition by tenant order by id) as place from invoice) i where number <> place`))
}

// run reads the JSON of a command, which may find trouble. It tries again while a service, alive or killed, has the lease.
func (s *system) run(name string, document any, args ...string) {
	s.t.Helper()
	const foundTrouble, leaseHeld = 3, 6
	var stdout, stderr bytes.Buffer
	var code int
	require.Eventually(s.t, func() bool {
		cmd := s.command("millrace", name, append(args, "--json")...)
		stdout.Reset()
		cmd.Stdout, cmd.Stderr = &stdout, &stderr
		_ = cmd.Run() // the code tells
		code = cmd.ProcessState.ExitCode()
		return code != leaseHeld
	}, patience, 50*tick)
	require.Contains(s.t, []int{0, foundTrouble}, code, "%v: %s", args, &stderr)
	require.NoError(s.t, json.Unmarshal(stdout.Bytes(), document))
}

// confirm runs a command with the --confirm of its dry run, which must have found so many events.
func (s *system) confirm(name string, events int, args ...string) {
	s.t.Helper()
	var preview struct{ Confirm string }
	s.run(name, &preview, append(slices.Clone(args), "--dry-run")...)
	require.Regexp(s.t, "^"+strconv.Itoa(events)+":", preview.Confirm)
	s.run(name, new(any), append(slices.Clone(args), "--confirm", preview.Confirm)...)
}

type report struct {
	Balanced   bool
	Categories map[string]int
	Anomalies  []struct{ Kind, Subject string }
}

func (s *system) reconcile(name string) (r report) {
	s.t.Helper()
	s.run(name, &r, "reconcile", "run")
	return r
}

func (s *system) balanced(name string) report {
	s.t.Helper()
	r := s.reconcile(name)
	require.True(testkit.Promise(s.t), r.Balanced, "%s: %+v", name, r)
	return r
}

// trace returns each step of an event as "{PEER WHAT CONSUMER}".
func (s *system) trace(from, id string) (steps []string) {
	var history struct {
		Steps []struct{ Peer, What, Consumer string }
	}
	s.run(from, &history, "event", "trace", id, "--timeout", "1m")
	for _, step := range history.Steps {
		steps = append(steps, fmt.Sprint(step))
	}
	return steps
}
