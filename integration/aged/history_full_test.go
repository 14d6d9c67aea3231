//go:build full

package aged_test

import (
	"context"
	"database/sql"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/service"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/pipeline"
)

const patience = 10 * time.Minute

// unread is a topic without consumers.
const unread = "notices"

var topics = []string{"orders", "payments"}

type change struct{ Account, Text string }

func declared(topic, kind string) handlers.Event[change] {
	return handlers.Event[change]{Topic: topic, Type: kind, Aggregate: "account", AggregateID: func(c change) string { return c.Account }}
}

// history is a service on its fifteenth day. The consumer books handles both topics, and mailer calls for a tenth of the orders. The
// consumer search reads the payments, but was stopped a week ago.
type history struct {
	t       *testing.T
	events  int
	server  *service.Postgres
	quiet   string // the address for work that is not measured
	db      *sql.DB
	brokers []string // nil on PostgreSQL alone
	written int
}

func read(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	return string(text)
}

func newHistory(t *testing.T, events int, onKafka bool) *history {
	h := &history{t: t, events: events}
	h.server = testkit.StartPostgres(t, append(explaining, "fsync=off", "full_page_writes=off", "autovacuum=off", "shared_buffers=512MB")...)
	h.quiet = h.server.DSN() + "&options=-cauto_explain.log_min_duration%3D-1"
	h.db = testkit.Open(t, "postgres", h.quiet)
	require.NoError(t, migrations.Up(t.Context(), h.db, migrations.Config{Shards: testkit.ManyShards}))
	testkit.Exec(t, h.db, fmt.Sprintf(`do $$ begin for n in 0..%d loop perform pg_current_xact_id(); commit; end loop; end $$`, events+1000))
	testkit.Exec(t, h.db, strings.ReplaceAll(read(t, "testdata/events.sql"), "{events}", fmt.Sprint(events)))
	if onKafka {
		h.sendToKafka()
	} else {
		testkit.Exec(t, h.db, read(t, "testdata/log.sql"))
	}
	h.handle("books", "orders", events)
	h.handle("books", "payments", events)
	h.handle("mailer", "orders", events)
	h.handle("search", "payments", events/2)
	testkit.Exec(t, h.db, "vacuum analyze")
	return h
}

// sendToKafka lets a relay send the history, because the topics must have its records.
func (h *history) sendToKafka() {
	h.brokers = testkit.StartKafkaAs(h.t, service.KafkaConfig{}).Brokers()
	for _, topic := range topics {
		testkit.MakeTopic(h.t, h.brokers, topic, 3)
	}
	testkit.MakeTopic(h.t, h.brokers, unread, 1)
	p := h.open(h.quiet)
	stop := testkit.Run(h.t, p)
	h.await(`select coalesce(sum(cardinality(positions)), 0) = $1 from millrace.outbox_receipt_batch`, h.events)
	stop()
	testkit.Exec(h.t, h.db, `update millrace.outbox_receipt_batch b
		set sent_at = (select created_at from millrace.outbox o where o.shard = b.shard and o.position = b.positions[1])`)
}

// handle gives a consumer the inbox rows of a topic up to a position, and moves its cursor or its offsets there.
func (h *history) handle(consumer, topic string, position int) {
	testkit.Exec(h.t, h.db, read(h.t, "testdata/handled.sql"), consumer, topic, position)
	if h.brokers == nil {
		testkit.Exec(h.t, h.db, `insert into millrace.inbox_cursor (consumer, topic, next) values ($1, $2, least($3::int / 2, millrace.log_end($2)))
			on conflict (consumer, topic) do update set next = excluded.next`, consumer, topic, position)
		return
	}
	var offsets kadm.Offsets
	for partition := range int32(3) {
		offsets.AddOffset(topic, partition, testkit.Scan[int64](h.t, h.db,
			`select max(kafka_offset) + 1 from millrace.inbox where consumer = $1 and topic = $2 and kafka_partition = $3`, consumer, topic, partition), -1)
	}
	require.NoError(h.t, kadm.NewClient(testkit.ClientOn(h.t, h.brokers)).CommitAllOffsets(h.t.Context(), consumer, offsets))
}

func (h *history) await(condition string, args ...any) {
	h.t.Helper()
	require.Eventually(h.t, func() bool { return testkit.Scan[bool](h.t, h.db, condition, args...) }, patience, 500*time.Millisecond, condition)
}

func (h *history) open(address string) *pipeline.Pipeline {
	config := pipeline.Config{Brokers: h.brokers}
	if h.brokers == nil {
		config.Broker = pipeline.Postgres
	}
	config.Upkeep.Mode, config.Forwarder.Outbox.SweepInterval = pipeline.UpkeepOff, 3*time.Second
	p, err := pipeline.Open(h.t.Context(), address, config, watermill.NopLogger{})
	require.NoError(h.t, err)
	return p
}

// serve starts the service, lets it handle 100 events, waits for a sweep and a scrape, and closes it.
func (h *history) serve(address string) {
	t, p := h.t, h.open(address)
	var routes []handlers.Route
	for _, topic := range topics {
		for _, kind := range []string{"changed", "closed"} {
			routes = append(routes, declared(topic, kind).On(func(context.Context, *sql.Tx, change) error { return nil }))
		}
	}
	require.NoError(t, p.Consume("books", handlers.ConsumerConfig{}, routes...))
	mail := func(context.Context, string, change) (string, error) { return "accepted", nil }
	require.NoError(t, p.Consume("mailer", handlers.ConsumerConfig{}, handlers.Call(declared("orders", "closed"), "mail", mail, nil)))
	endpoints, err := p.Endpoints(nil)
	require.NoError(t, err)
	defer testkit.Run(t, p)()
	require.NoError(t, p.Publisher().Publish(unread, message.NewMessage("", nil))) // so Close looks for unsent events
	for n := range 100 {
		h.written++
		require.NoError(t, p.JoinTx(t.Context(), func(ctx context.Context, _ *sql.Tx) error {
			return declared(topics[n%2], []string{"changed", "closed"}[n/2%2]).Publish(ctx, p.Outbox(), change{Account: fmt.Sprint(n)})
		}))
	}
	h.await(`select count(*) = $1 from millrace.outbox o join millrace.inbox i using (event_id)
		where o.xid > $2::text::xid8 and i.consumer in ('books', 'mailer')`, h.written*3/2, h.events+1000)
	require.Eventually(t, func() bool { return p.RelayStats().Sweeps > 0 }, patience, 100*time.Millisecond)
	scrape := httptest.NewRecorder()
	endpoints.ServeHTTP(scrape, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	require.Equal(t, http.StatusOK, scrape.Code)
}

// reconcile makes an incremental run, which reads everything the first time.
func (h *history) reconcile(address string) {
	db := testkit.Open(h.t, "pgx", address)
	defer db.Close()
	l, err := ledger.New(db, ledger.Config{Connection: kafka.Connection{Brokers: h.brokers}, PageSize: 1000}, nil)
	require.NoError(h.t, err)
	report, err := l.RunIncremental(h.t.Context())
	require.NoError(h.t, err)
	require.True(h.t, report.Balanced, "%v", report.States)
}
