//go:build full

package cli_test

import (
	"context"
	"database/sql"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/pipeline"
)

// The shop's orders go to billing, whose database is on another server. Billing's invoices go to mail.
func TestThreeServicesHaveOneProofAndOneTrace(t *testing.T) {
	const events = 20_000
	shop, shopDSN := testkit.MigratedDatabase(t)
	mail, mailDSN := testkit.MigratedDatabase(t)
	server := testkit.StartPostgres(t)
	billing := testkit.Open(t, "postgres", server.DSN())
	require.NoError(t, migrations.Up(t.Context(), billing, migrations.Config{}))
	biller, mailer := testkit.Group(t), testkit.Group(t)
	began := time.Now()
	carryOverTwoHops(t, events, shop, billing, mail, biller, mailer)
	t.Logf("%d events took two hops in %s", events, time.Since(began))

	// The role goes with its server, which may be stopped when the test ends.
	grants, err := migrations.Grants(migrations.Config{}, migrations.Roles{migrations.Peer: {"shop"}})
	require.NoError(t, err)
	testkit.Exec(t, billing, "create role shop login password '"+testkit.RolePassword+"';"+grants)
	// All three services have the same list of peers.
	environment := append(kafkaEnvironment(t),
		"MILLRACE_PEERS_SHOP_DATABASE_URL="+testkit.As(t, shopDSN, migrations.Peer),
		"MILLRACE_PEERS_BILLING_DATABASE_URL="+testkit.Login(t, server.DSN(), "shop", testkit.RolePassword),
		"MILLRACE_PEERS_MAIL_DATABASE_URL="+testkit.As(t, mailDSN, migrations.Peer))
	do := func(dsn string, code int, args ...string) result {
		t.Helper()
		began := time.Now()
		done := run(t, command(t, millrace, append(environment, "MILLRACE_DATABASE_URL="+dsn), append(args, "--json")...))
		t.Logf("%v took %s", args, time.Since(began))
		require.Equal(t, code, done.code, "%s\n%s", done.stdout, done.stderr)
		require.NotContains(t, done.stdout+done.stderr, testkit.RolePassword)
		return done
	}
	reconciles := func(dsn string, code int, category string) {
		t.Helper()
		var report struct{ Categories map[string]int }
		do(dsn, code, "reconcile", "run").document(t, &report)
		require.Equal(t, events, report.Categories[category], report.Categories)
	}
	order := testkit.Scan[string](t, shop, "select event_id from millrace.outbox where aggregate_id = '4711'")
	trace := func() (steps []string) {
		var report struct {
			Steps []struct{ Peer, What, Consumer string }
			Peers []struct{ Name, State string }
		}
		do(shopDSN, 0, "event", "trace", order, "--timeout", "1m").document(t, &report)
		for _, s := range report.Steps {
			steps = append(steps, fmt.Sprint(s))
		}
		for _, p := range report.Peers {
			steps = append(steps, fmt.Sprint(p))
		}
		return steps
	}
	deleted := func() int {
		var report struct{ Deleted map[string]int }
		do(shopDSN, 0, "retention", "run", "--yes").document(t, &report)
		return report.Deleted["outbox"]
	}

	reconciles(shopDSN, 0, "consumed")
	reconciles(server.DSN(), 0, "consumed")
	require.Subset(t, trace(), []string{"{ sent }", "{billing done " + biller + "}", "{billing sent }", "{mail done " + mailer + "}"})

	testkit.Exec(t, shop, `create or replace function millrace.clock() returns timestamptz language sql as
		$$ select clock_timestamp() + interval '20 days' $$`)
	require.NoError(t, server.Stop())
	reconciles(shopDSN, 3, "unknown")
	require.Zero(t, deleted())
	require.Subset(t, trace(), []string{"{ sent }", "{billing unknown}", "{mail ok}"})

	require.Equal(t, server.DSN(), testkit.RestartPostgres(t, server).DSN())
	reconciles(shopDSN, 0, "consumed")
	require.Equal(t, events, deleted())
}

func carryOverTwoHops(t *testing.T, events int, shopDB, billingDB, mailDB *sql.DB, biller, mailer string) {
	t.Helper()
	ordered := handlers.Event[int]{Topic: testkit.Topic(t, 4), Type: "order.placed", Aggregate: "order", AggregateID: strconv.Itoa}
	invoiced := handlers.Event[int]{Topic: testkit.Topic(t, 4), Type: "invoice.issued", Aggregate: "invoice", AggregateID: strconv.Itoa}
	var services []*pipeline.Pipeline
	for _, db := range []*sql.DB{shopDB, billingDB, mailDB} {
		db.SetMaxOpenConns(16)
		db.SetMaxIdleConns(16)
		p, err := pipeline.New(db, pipeline.Config{Brokers: testkit.Kafka(t)}, nil)
		require.NoError(t, err)
		services = append(services, p)
	}
	billing, mail := services[1], services[2]
	batched := handlers.ConsumerConfig{Batch: inbox.MaxBatchSize}
	require.NoError(t, billing.Consume(biller, batched, ordered.On(func(ctx context.Context, _ *sql.Tx, n int) error {
		return invoiced.Publish(ctx, billing.Outbox(), n)
	})))
	require.NoError(t, mail.Consume(mailer, batched, invoiced.On(func(context.Context, *sql.Tx, int) error { return nil })))
	for _, p := range services {
		ended := make(chan error, 1)
		go func() { ended <- p.Run(context.Background()) }()
		defer func() {
			require.NoError(t, p.Close())
			require.NoError(t, <-ended)
		}()
	}
	testkit.Exec(t, shopDB, `insert into millrace.outbox (event_id, topic, event_type, aggregate_type, aggregate_id, aggregate_version, partition_key, payload)
		select gen_random_uuid(), $1, $2, 'order', n, 1, n, convert_to(n::text, 'UTF8') from generate_series(1, $3::integer) n`,
		ordered.Topic, ordered.Type, events)
	const receipts = "select count(*) from millrace.outbox_receipt"
	require.Eventually(t, func() bool {
		return testkit.Scan[int](t, mailDB, "select count(*) from millrace.inbox where state = 'done'") == events &&
			testkit.Scan[int](t, shopDB, receipts) == events && testkit.Scan[int](t, billingDB, receipts) == events
	}, 10*time.Minute, 250*time.Millisecond)
}
