//go:build full

package brokers_test

import (
	"context"
	"encoding/json"
	"net"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/examples/orders"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/outbox"
)

// faultTime is how long the broker is down, and how long the handlers fail.
const faultTime = 30 * time.Second

// broker is a running server that keeps its address and its data through a stop.
type broker struct {
	url         string
	stop, start func()
}

// The shop has its own timeouts here, so the test takes minutes, and mostly waits.
func TestShopSurvivesFaultsADeployAndAKill(t *testing.T) {
	t.Parallel()
	program := build(t)
	var all sync.WaitGroup // with t.Parallel, only as many would wait together as there are cores
	for name, startBroker := range map[string]func(*testing.T) broker{
		"RabbitMQ": startRabbitMQ,
		"Redis": func(t *testing.T) broker {
			s := startRedis(t)
			return broker{s.url, func() { s.kill() }, s.start}
		},
		"NATS": func(t *testing.T) broker {
			dir := t.TempDir()
			s := runNATS(t, dir, server.RANDOM_PORT)
			port := s.Addr().(*net.TCPAddr).Port
			return broker{s.ClientURL(), s.Shutdown, func() { runNATS(t, dir, port) }}
		},
	} {
		all.Go(func() {
			t.Run(name, func(t *testing.T) { shopSurvivesFaults(t, program, startBroker(t)) })
		})
	}
	all.Wait()
}

func shopSurvivesFaults(t *testing.T, program string, b broker) {
	db, dsn := testkit.Database(t) // the shop migrates it
	d := database{t, db}
	require.NoError(t, orders.CreateTables(t.Context(), db))
	deploy := func() (s shopProcesses) {
		for _, command := range []string{"relay", "consume"} {
			address := "127.0.0.1:" + freePorts(t, 1)[0]
			environment := []string{"DATABASE_URL=" + dsn, "BROKER_URL=" + b.url, "HTTP_ADDRESS=" + address}
			s = append(s, shopProcess{start(t, environment, program, command), address})
		}
		require.Eventually(t, s.allAnswer(http.StatusOK), patience, tick, "the shop does not become ready")
		return s
	}
	running, spare := deploy(), deploy()
	endLoad := d.placeOrders()
	d.catchUp("the start")

	b.stop()
	down := time.Now()
	require.Eventually(t, slices.Concat(running, spare).allAnswer(http.StatusServiceUnavailable), faultTime, tick, "/readyz misses the outage")
	t.Logf("/readyz failed %s after the broker had stopped", since(down))
	testkit.Never(t, func() bool { return !running.allAnswer(http.StatusServiceUnavailable)() },
		faultTime-time.Since(down), time.Second, "/readyz must fail while the broker is down")
	stopping := time.Now()
	spare.stop()
	t.Logf("a relay and a consumer stopped during the outage, in %s", since(stopping))
	b.start()
	up := time.Now()
	require.Eventually(t, running.allAnswer(http.StatusOK), patience, tick, "/readyz does not recover")
	t.Logf("the broker was down for %s, and /readyz recovered after %s", up.Sub(down).Round(tick), since(up))
	d.catchUp("the outage")

	testkit.Exec(t, db, "alter table millrace_demo.effect add constraint fault check (false) not valid")
	effects := d.count("millrace_demo.effect")
	testkit.Never(t, func() bool { return d.count("millrace_demo.effect") > effects }, faultTime, time.Second, "the handlers must fail")
	waiting := d.count("millrace.inbox where state in ('parked', 'blocked')")
	require.Positive(t, waiting)
	testkit.Exec(t, db, "alter table millrace_demo.effect drop constraint fault")
	d.catchUp("the handlers' fault, with " + strconv.Itoa(waiting) + " events parked or blocked")

	running.stop()
	running = deploy()
	d.catchUp("the deploy")

	// The consumer dies in a transaction, and the relay with sent events that have no receipts.
	d.trap("millrace_demo.effect")(running[1].kill)
	d.trap("millrace.outbox_receipt_batch")(running[0].kill)
	deploy()
	d.catchUp("the kill")

	endLoad()
	d.requireEachEffectOnce("count(*) > 0 from millrace.inbox_duplicate")
	d.requireABalancedRun()
}

func since(start time.Time) time.Duration { return time.Since(start).Round(tick) }

// shopProcesses are a relay and a consumer.
type shopProcesses []shopProcess

type shopProcess struct {
	*process
	address string
}

func (s shopProcesses) stop() {
	for _, p := range s {
		p.stop()
	}
}

// allAnswer returns the condition that /readyz of each process has this status.
func (s shopProcesses) allAnswer(status int) func() bool {
	client := http.Client{Timeout: faultTime}
	return func() bool {
		return !slices.ContainsFunc(s, func(p shopProcess) bool {
			response, err := client.Get("http://" + p.address + "/readyz")
			return err != nil || response.Body.Close() != nil || response.StatusCode != status
		})
	}
}

// placeOrders applies ten operations a second until end is called. The first order has the unknown currency.
func (d database) placeOrders() (end func()) {
	publisher, err := outbox.NewContextPublisher(outbox.PublisherConfig{}, nil)
	require.NoError(d.t, err)
	service, operations := orders.NewService(d.db, publisher, outbox.Tables{}, "orders"), orders.Generate(10_000, 1)
	unknown := slices.IndexFunc(operations, func(o orders.Operation) bool { return o.Currency == orders.UnknownCurrency })
	operations = slices.Concat(operations[unknown:unknown+1], operations[:unknown], operations[unknown+1:])
	ctx, cancel := context.WithCancel(d.t.Context())
	var placing sync.WaitGroup
	placing.Go(func() {
		pace := time.Tick(2 * tick)
		for _, operation := range operations {
			select {
			case <-pace:
			case <-ctx.Done():
				return
			}
			if _, err := service.Apply(context.WithoutCancel(ctx), operation); !orders.Refused(err) && !assert.NoError(d.t, err) {
				return
			}
		}
	})
	end = func() { cancel(); placing.Wait() }
	d.t.Cleanup(end)
	return end
}

// catchUp waits until both consumers have handled the events that exist now, and a notification that is written later.
func (d database) catchUp(after string) {
	d.t.Helper()
	began, now := time.Now(), d.now()
	d.await(`count(*) = 0 from millrace.outbox o where created_at < ` + now + ` and topic not like '%.dlq'
		and not exists (select from millrace.inbox i where i.event_id = o.event_id and state in ('done', 'dead'))`)
	d.await("count(*) > 0 from millrace.outbox o join millrace_demo.effect using (event_id) where topic = 'notifications' and created_at > " + now)
	d.t.Logf("caught up %s after %s", since(began), after)
}

// requireABalancedRun waits for a reconciliation that the shop begins by itself, and that has seen all events.
func (d database) requireABalancedRun() {
	d.t.Helper()
	runs := " from millrace.ledger_run where state = 'done' and watermark > " + d.now()
	d.await("count(*) > 0" + runs)
	var report ledger.Report
	require.NoError(d.t, json.Unmarshal(testkit.Scan[[]byte](d.t, d.db, "select report"+runs+" limit 1"), &report))
	d.t.Logf("%d events; reconciliation %d has %d operations: %v, %v",
		d.count("millrace.outbox"), d.count("millrace.ledger_run"), report.Operations, report.Categories, report.States)
	require.True(d.t, report.Balanced, "%+v", report.Anomalies)
	require.Equal(d.t, "other", report.Broker)
	require.Zero(d.t, d.count("millrace.ledger_run where not balanced"), "a fault is no finding")
}

// now returns the database's time as a literal.
func (d database) now() string {
	return testkit.Scan[string](d.t, d.db, "select quote_literal(clock_timestamp())")
}
