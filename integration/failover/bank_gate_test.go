//go:build gate

package failover_test

import (
	"encoding/json"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/millrace-go/millrace/internal/tools/child"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

const (
	bankReplicas = 3

	// bankPatience is much longer than Kafka's session, which is the longest wait after a kill.
	bankPatience = 3 * time.Minute
	bankTick     = 200 * time.Millisecond

	wakeUpSessions = "from pg_stat_activity where application_name = 'millrace wake-up'"

	// behindSQL counts the accounts that have no effect beyond their number in the array.
	behindSQL = `select count(*) from account a
		where not exists (select from effect e where e.account = a.id and e.deposit > ($1::text::int[])[a.id + 1])`
	missingSQL = `select count(*) from (select id, generate_series(1, deposits) from account
		except select account, deposit from effect) missing`
	// misplacedSQL lists the first effects whose place among those of their account differs from their number.
	misplacedSQL = `select format('effect %s of account %s is deposit %s, from replica %s', place, account, deposit, replica)
		from (select *, row_number() over (partition by account order by seq) as place from effect) e
		where place <> deposit order by seq limit 20`
)

// bank has three replicas as real processes, on a primary with a synchronous standby.
type bank struct {
	t        *testing.T
	pair     *testkit.Pair
	admin    *kadm.Client // nil on PostgreSQL alone
	consumer string
	replicas []*bankReplica
	logFile  *os.File    // of all replicas
	log      *log.Logger // adds the test's own lines to that file
}

// bankReplica has its own role and proxy, so that an accident can choose its connections.
type bankReplica struct {
	service bankService
	role    string
	proxy   *testkit.Proxy
	process *child.Process
}

// openBank returns once all replicas work.
func openBank(t *testing.T, broker pipeline.Broker) *bank {
	b := &bank{t: t, pair: newPair(t), consumer: testkit.Group(t)}
	b.openLog()
	testkit.Exec(t, b.pair.DB, bankTablesSQL)
	testkit.Exec(t, b.pair.DB, "insert into account (id) select generate_series(0, $1::int - 1)", bankReplicas*accountsPerReplica)
	service := bankService{Broker: broker, Topic: "deposits", Consumer: b.consumer}
	if broker != pipeline.Postgres {
		b.admin = testkit.Admin(t)
		service.Brokers, service.Topic = testkit.Kafka(t), testkit.Topic(t, 6)
		testkit.MakeTopic(t, service.Brokers, service.Topic+".dlq", 1)
	}
	for n := range bankReplicas {
		r := &bankReplica{service: service, role: fmt.Sprint("replica", n)}
		testkit.Exec(t, b.pair.DB, fmt.Sprintf("create role %s login superuser password '%s'", r.role, testkit.RolePassword))
		r.service.Replica = n
		r.proxy, r.service.DSN = testkit.NewProxy(t, testkit.Login(t, b.pair.DSN, r.role, testkit.RolePassword))
		b.replicas = append(b.replicas, r)
		b.start(r)
	}
	b.awaitRecovery()
	return b
}

func (b *bank) openLog() {
	var err error
	b.logFile, err = os.OpenFile(filepath.Join(b.t.TempDir(), "replicas.log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	require.NoError(b.t, err)
	b.log = log.New(b.logFile, "the test:  ", log.Ltime|log.Lmicroseconds)
	b.t.Cleanup(func() {
		require.NoError(b.t, b.logFile.Close())
		if b.t.Failed() {
			lines := b.logged("")
			b.t.Logf("the end of the log:\n%s", strings.Join(lines[max(len(lines)-200, 0):], ""))
		}
	})
}

// logged returns the lines of the log that contain the text.
func (b *bank) logged(text string) []string {
	content, err := os.ReadFile(b.logFile.Name())
	require.NoError(b.t, err)
	lines := slices.Collect(strings.Lines(string(content)))
	return slices.DeleteFunc(lines, func(line string) bool { return !strings.Contains(line, text) })
}

func (b *bank) start(r *bankReplica) {
	settings, err := json.Marshal(r.service)
	require.NoError(b.t, err)
	command, err := child.Self()
	require.NoError(b.t, err)
	command.Env = append(os.Environ(), serviceVariable+"="+string(settings))
	command.Stdout, command.Stderr = b.logFile, b.logFile
	process, err := child.Start(r.role, command)
	require.NoError(b.t, err)
	b.t.Cleanup(func() { require.NoError(b.t, process.Kill()) })
	r.process = process
}

// lastHandler returns the replica that wrote the latest effect. On PostgreSQL alone, that replica reads the topic.
func (b *bank) lastHandler() *bankReplica {
	return b.replicas[testkit.Scan[int](b.t, b.pair.DB, "select replica from effect order by seq desc limit 1")]
}

// watch fails if a replica ends within the period.
func (b *bank) watch(period time.Duration) {
	ended := func(r *bankReplica) bool {
		select {
		case <-r.process.Exited():
			return true
		default:
			return false
		}
	}
	testkit.Never(b.t, func() bool { return slices.ContainsFunc(b.replicas, ended) }, period, bankTick, "a replica has ended by itself")
}

// awaitRecovery waits until a later deposit to each account has taken effect, and each replica is connected and in its group.
func (b *bank) awaitRecovery() {
	db := b.pair.DB
	before := testkit.Scan[string](b.t, db, "select array_agg(deposits order by id)::text from account")
	testkit.AwaitQuery(b.t, db, 0, bankPatience, bankTick, behindSQL, before)
	testkit.AwaitQuery(b.t, db, bankReplicas, bankPatience, bankTick, "select count(distinct usename) "+wakeUpSessions)
	if b.admin != nil {
		testkit.EventuallyEqual(b.t, bankReplicas, func() int { return len(b.members()) }, bankPatience, bankTick, "members of the group")
	}
}

// members returns the sorted member ids of the Kafka group, or nil on PostgreSQL alone.
func (b *bank) members() (ids []string) {
	if b.admin == nil {
		return nil
	}
	groups, err := b.admin.DescribeGroups(b.t.Context(), b.consumer)
	require.NoError(b.t, err)
	require.NoError(b.t, groups.Error())
	for _, member := range groups[b.consumer].Members {
		ids = append(ids, member.MemberID)
	}
	slices.Sort(ids)
	return ids
}

// requireEachOnceAndInOrder stops the writers, and compares the effects with the committed deposits.
func (b *bank) requireEachOnceAndInOrder() (deposits int) {
	db, promise := b.pair.DB, testkit.Promise(b.t)
	testkit.Exec(b.t, db, "update account set open = false")
	testkit.AwaitQuery(promise, db, 0, bankPatience, bankTick, missingSQL)
	require.Empty(promise, testkit.Column[string](b.t, db, misplacedSQL))
	deposits = testkit.Scan[int](b.t, db, "select sum(deposits) from account")
	require.Equal(promise, deposits, testkit.Scan[int](b.t, db, "select count(*) from effect"))
	return deposits
}
