//go:build full

package move_test

import (
	"context"
	"database/sql"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	wmiddleware "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/examples/guides"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

// Samples that work alone can contradict each other, so this test takes the guide's steps in their order. Orders arrive during each
// change of mode. They pause for the changes from and to Watermill, as the guide asks.
func TestAServiceThatFollowsTheGuideHasTheTablesOfOneThatNeverMoved(t *testing.T) {
	t.Parallel()
	command := filepath.Join(t.TempDir(), "millrace")
	output, err := exec.Command("go", "build", "-buildvcs=false", "-ldflags=-s", "-o", command, "github.com/millrace-go/millrace/cmd/app").CombinedOutput()
	require.NoError(t, err, "%s", output)

	for name, from := range map[string]func(*testing.T) *site{"watermill-kafka": fromKafka, "watermill-sql": fromSQL} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			guide, err := os.ReadFile("../../docs/guides/move-from-watermill.md")
			require.NoError(t, err)
			migrate := regexp.MustCompile(`(?m)^millrace (migrate up[^#\n]*)`).FindStringSubmatch(string(guide))
			require.NotNil(t, migrate, "the guide does not create the tables")

			moved := from(t)
			moved.command = command
			moved.deploy(onWatermill)
			moved.underLoad(func() { moved.millrace(migrate[1]) })
			moved.drainAndStop()
			moved.old.adopt()
			moved.deploy(inAtLeastOnceMode)
			moved.flow()
			moved.roll(inTransactionalMode)
			moved.flow()
			moved.roll(inAtLeastOnceMode)
			moved.drainAndStop()
			moved.old.rollBack()
			moved.deploy(onWatermill)
			moved.flow()
			moved.drainAndStop()

			stayed := from(t)
			stayed.deploy(onWatermill)
			for i, order := range moved.orders {
				stayed.post(stayed.fleet[i%2], order, "")
			}
			stayed.drainAndStop()
			before, after := stayed.tables(), moved.tables()
			for table, rows := range before {
				require.NotEmpty(t, rows, table)
				assert.Equal(testkit.Promise(t), rows, after[table], table)
			}
			t.Logf("%d orders, %d poisoned events", len(moved.orders), len(after["poison"]))
		})
	}
}

// The stop waits three times: for the Retry, for the last event, and for the broker's answer. With the default CloseTimeout, that
// outlasts Receive.
func TestTheGuidesStopEndsWhileARetryWaitsAndTheBrokerHangs(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	broker := testkit.StartKafka(t)
	testkit.MakeTopic(t, broker.Brokers(), "orders", 1)
	config := pipeline.Config{Brokers: broker.Brokers(), CloseTimeout: 5 * time.Second} // as in docs/production/service.md#stop
	p, err := pipeline.Open(t.Context(), dsn, config, watermill.NopLogger{})
	require.NoError(t, err)
	publisher, subscriber, err := guides.AtLeastOnce(p)
	require.NoError(t, err)
	router, failed := message.NewDefaultRouter(nil), make(chan struct{})
	fail := sync.OnceValue(func() error { close(failed); return errNotYet })
	router.AddMiddleware(wmiddleware.Retry{MaxRetries: 1, InitialInterval: time.Hour, MaxInterval: time.Hour}.Middleware)
	router.AddConsumerHandler("bill", "orders", subscriber, func(*message.Message) error { return fail() })
	ctx, signal := context.WithCancel(t.Context())
	defer signal()
	ended := make(chan error, 1)
	go func() { ended <- p.Serve(ctx, router.Run) }()
	require.NoError(t, publisher.Publish("orders", labelled("failing")))
	testkit.Await(t, failed, patience, "the handler runs")
	require.NoError(t, p.Flush(ctx))

	require.NoError(t, syscall.Kill(broker.PID(), syscall.SIGSTOP))
	defer func() { require.NoError(t, syscall.Kill(broker.PID(), syscall.SIGCONT)) }()
	require.NoError(t, publisher.Publish("orders", labelled("last")))
	began := time.Now()
	signal()
	err = testkit.Receive(t, ended)
	t.Logf("the stop took %s, and returned %v", time.Since(began), err)
	require.Equal(testkit.Promise(t), 1, testkit.Scan[int](t, db, "select count(*) from millrace.outbox_status where state <> 'sent'"))
	require.Zero(testkit.Promise(t), testkit.Scan[int](t, db, "select count(*) from millrace.inbox"), "the failing event must come again")
}

// site is a database, a broker and the shop's replicas.
type site struct {
	t       *testing.T
	db      *sql.DB
	dsn     string
	config  pipeline.Config
	old     oldBroker
	command string
	env     []string

	fleet  []*shopReplica // those that get requests
	mu     sync.Mutex     // held for a request, so that orders has the order of the Publish calls
	orders []string
}

func newSite(t *testing.T, dsn string, config pipeline.Config, brokerVariable string) *site {
	t.Helper()
	s := &site{t: t, db: testkit.Open(t, "postgres", dsn), dsn: dsn, config: config, env: []string{"MILLRACE_DATABASE_URL=" + dsn, brokerVariable}}
	testkit.Exec(t, s.db, shopTables)
	return s
}

func (s *site) millrace(arguments string) {
	command := exec.CommandContext(s.t.Context(), s.command, strings.Fields(arguments)...)
	command.Env = append(os.Environ(), s.env...)
	output, err := command.CombinedOutput()
	require.NoError(s.t, err, "millrace %s: %s", arguments, output)
}

// until waits for a condition, unless the test fails meanwhile.
func (s *site) until(what string, done func() bool) {
	testkit.Eventually(s.t, func() bool { return s.t.Failed() || done() }, patience, tick, what)
	require.False(s.t, s.t.Failed(), "failed before %s", what)
}

func (s *site) awaitMembers(n int) {
	s.until(fmt.Sprint("the groups have ", n, " members"), func() bool { return s.old.hasMembers(n) })
}

// deploy waits for the rebalance, in which watermill-kafka would repeat events.
func (s *site) deploy(version shopRelease) {
	s.fleet = []*shopReplica{s.start(version), s.start(version)}
	s.awaitMembers(2)
}

// roll replaces one replica after the other.
func (s *site) roll(to shopRelease) {
	for i, old := range s.fleet {
		var next *shopReplica
		s.underLoad(func() {
			next = s.start(to)
			s.awaitMembers(3)
		})
		s.fleet[i] = next
		s.underLoad(func() {
			s.stopDuringARequest(old)
			s.awaitMembers(2)
		})
	}
}

// stopDuringARequest lets a request publish after the replica's router has ended.
func (s *site) stopDuringARequest(r *shopReplica) {
	order := watermill.NewShortUUID()
	var request, all sync.WaitGroup
	request.Go(func() { s.post(r, order, late) })
	testkit.Await(s.t, r.arrived, patience, "the request runs")
	defer all.Wait()
	all.Go(func() {
		defer func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			close(r.proceed)
			request.Wait()
			s.orders = append(s.orders, order)
		}()
		assert.Eventually(s.t, r.router.IsClosed, patience, quickly)
		testkit.Never(s.t, r.p.Router().IsClosed, time.Second, quickly, "the pipeline has closed while a request runs")
	})
	r.stop()
	require.NoError(s.t, r.db.Close())
}

// underLoad gives orders to the replicas in turn while step runs. Their number has limits, so that a slow machine catches up.
func (s *site) underLoad(step func()) {
	const least, most = 10, 100
	running, end := context.WithCancel(s.t.Context())
	var load sync.WaitGroup
	defer load.Wait()
	defer end()
	load.Go(func() {
		pace := time.Tick(tick / 2)
		for n := 0; n < least || n < most && running.Err() == nil; n++ {
			<-pace
			s.mu.Lock()
			order := fmt.Sprint(len(s.orders))
			s.post(s.fleet[n%2], order, "")
			s.orders = append(s.orders, order)
			s.mu.Unlock()
		}
	})
	step()
}

func (s *site) post(to *shopReplica, order, query string) {
	answer, err := http.Post(to.url+order+"?"+query, "", nil)
	if !assert.NoError(s.t, err) { //nolint:testifylint // not in the goroutine of the test
		return
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	assert.Equal(s.t, http.StatusOK, answer.StatusCode, "order %s: %s %v", order, text, err)
}

// flow makes sure that the running release has handled events.
func (s *site) flow() {
	s.underLoad(func() {})
	s.awaitHandled()
}

func (s *site) awaitHandled() {
	count := func(table string) int {
		return testkit.Scan[int](s.t, s.db, "select count(distinct label) from "+table)
	}
	events := 2 * count("orders")
	s.until("each event is handled", func() bool { return count("journal") == events && count("mail")+len(s.old.poisoned()) >= events })
}

func (s *site) drainAndStop() {
	s.awaitHandled()
	s.until("the groups have no lag", s.old.hasNoLag)
	for _, r := range s.fleet {
		r.stop()
	}
	s.awaitMembers(0)
}

// tables returns each table's rows in the order of their inserts, and the poisoned events.
func (s *site) tables() map[string][]string {
	all := map[string][]string{"poison": slices.Sorted(slices.Values(s.old.poisoned()))}
	for _, table := range []string{"orders", "invoice", "journal", "mail"} {
		all[table] = testkit.Column[string](s.t, s.db, "select label from "+table+" order by n")
	}
	return all
}
