//go:build gate

package ledger_test

import (
	"context"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/millrace-go/millrace/internal/admin/findings"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/ledger"
)

func TestARunThatIsInterruptedInAnyPassGoesOnElsewhereAndSaysTheSame(t *testing.T) {
	s := newShop(t, 3)
	plant(s)
	config := s.config()
	config.PageSize = 30
	want := s.run(config)
	require.NotEmpty(t, want.Anomalies)
	runs := 1
	for _, pass := range []string{
		reconciliation.PassTopic, reconciliation.PassEvent, reconciliation.PassOperation, reconciliation.PassReceipt, reconciliation.PassInbox, reconciliation.PassVersion, reconciliation.PassTarget, reconciliation.PassCount,
	} {
		s.interruptIn(config, pass)
		interrupted, err := s.ledger(config).Report(t.Context(), "")
		require.NoError(t, err)
		require.Equal(t, reconciliation.RunRunning, interrupted.State)
		got := s.run(config)
		require.Equal(t, interrupted.RunID, got.RunID, "another run was begun after %s", pass)
		require.Equal(t, byKind(comparable(want).Anomalies), byKind(comparable(got).Anomalies), pass)
		got.Anomalies, want.Anomalies = nil, got.Anomalies
		a, b := comparable(want), comparable(got)
		a.Anomalies = nil
		require.Equal(t, a, b, pass)
		runs++
	}
	list, err := findings.Runs(t.Context(), s.db, "", 100)
	require.NoError(t, err)
	require.Len(t, list, runs)
	require.Zero(t, value[int](s, `select count(*) from millrace.ledger_seen`), "ended runs keep what only their passes need")
}

// The whole partition expires between the moment its end was read and the reading.
func TestRecordsThatExpireDuringTheRunAreNotMissing(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	s.changes("o", 10, 1)
	s.settled()
	s.begun(s.config())
	config := s.config()
	config.PageSize = 1
	expired := false
	config.OnProgress = func(p ledger.Progress) {
		if p.Pass == reconciliation.PassTopic && !expired {
			expired = true
			offsets := kadm.Offsets{}
			offsets.AddOffset(s.topic, 0, 10, -1)
			_, err := testkit.Admin(t).DeleteRecords(context.Background(), offsets)
			require.NoError(t, err)
		}
	}
	report := s.run(config)
	require.Empty(t, found(report))
	require.EqualValues(t, 10, report.Topics[0].Start)
}

func TestPreparedTransactionsAreListedAsOpen(t *testing.T) {
	server := testkit.StartPostgres(t, "max_prepared_transactions=5")
	s := &shop{t: t, db: testkit.Open(t, "postgres", server.DSN())}
	migrate(s)
	tx, err := s.db.Begin()
	require.NoError(t, err)
	for _, statement := range []string{`create table other ()`, `prepare transaction 'forgotten'`} {
		testkit.Exec(t, tx, statement)
	}
	_ = tx.Rollback() // there is nothing left of it in the session
	s.topic = testkit.Topic(t, 1)
	report := s.run(s.bare())
	require.Len(t, report.OpenTransactions, 1)
	require.Equal(t, "forgotten", report.OpenTransactions[0].ID)
	require.Zero(t, report.OpenTransactions[0].PID)
	s.exec(`rollback prepared 'forgotten'`)
}

func TestEveryPlantedFaultIsFoundAndNothingElseWhileTheSystemIsWrittenTo(t *testing.T) {
	s := newShop(t, 3)
	f := plant(s)
	s.writers(3)

	want := f.common()
	operations := map[string]string{}
	for i, order := range []string{"o0", "o1", "o2"} {
		id := value[string](s, `select id::text from operation where aggregate_id = $1 and version = $2`, order, []int{3, 5, 1}[i])
		operations[id] = f.deleted[i]
		want = append(want, "no_intent orders/"+id)
	}
	for _, order := range f.behind {
		want = append(want, "projection_behind balance/"+order)
	}
	report := s.run(s.config())
	require.Equal(t, sorted(want), found(report))
	require.False(t, report.Balanced)
	require.EqualValues(t, len(want), report.AnomaliesTotal)
	require.Equal(t, report.Operations, report.Sum)
	require.EqualValues(t, 3, report.Categories[ledger.NoIntent])
	require.EqualValues(t, 5, report.Categories[ledger.KnownFailure])
	require.EqualValues(t, 2, report.Categories[ledger.Unknown])
	require.EqualValues(t, 4, report.States["dead"])
	require.EqualValues(t, 2, report.States["parked"])
	require.EqualValues(t, 3, report.States["retrying"])
	require.EqualValues(t, 5, report.States["failed_by_source"])
	for _, a := range report.Anomalies {
		if a.Kind == reconciliation.KindNoIntent {
			require.Equal(t, operations[a.OperationID], a.EventID, "the record and the receipt know the event")
			require.NotNil(t, a.Position)
			require.NotNil(t, a.Offset)
		}
	}
	require.NotEmpty(t, report.OpenTransactions)
	require.Equal(t, f.openID, report.OpenTransactions[0].ID, "the oldest first")
	require.Positive(t, report.OpenTransactions[0].PID)

	require.Equal(t, sorted(want), found(s.run(s.bare())), "a run without source and target leaves their findings open")

	// In a ledger that never had a source, the outbox is where operations are, and a deleted row shows by its receipt.
	require.Positive(t, value[int](s, `with listed as (delete from millrace.ledger_finding), kept as (delete from millrace.ledger_history returning 1)
		select count(*) from kept`))
	want = f.common()
	for range f.deleted {
		want = append(want, "receipt_without_row")
	}
	report = s.run(s.bare())
	var kinds, deleted []string
	for _, a := range report.Anomalies {
		if a.Kind == reconciliation.KindReceiptWithoutRow {
			deleted = append(deleted, a.EventID)
			kinds = append(kinds, a.Kind)
			continue
		}
		kinds = append(kinds, a.Kind+" "+a.Subject)
	}
	require.Equal(t, sorted(want), sorted(kinds))
	require.Equal(t, sorted(f.deleted), sorted(deleted))
	require.Equal(t, report.Operations, report.Sum)
}

// Each page may look at no more than a few rows for each of its own, however large the tables are.
func TestNoPageReadsMoreThanItsPart(t *testing.T) {
	const rows, pageRows = 20000, 100
	db := testkit.Migrated(t)
	conn, err := db.Conn(t.Context())
	require.NoError(t, err)
	defer conn.Close()
	exec := func(statement string) {
		t.Helper()
		_, err := conn.ExecContext(t.Context(), statement)
		require.NoError(t, err, statement)
	}
	exec(`insert into millrace.outbox (event_id, topic, aggregate_type, aggregate_id, aggregate_version, partition_key, payload)
	      select 'e' || n, 'orders', 'order', n / 10, n % 10 + 1, n / 10, '{}' from generate_series(1, 20000) n`)
	exec(`insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version)
	      select shard, position >> 10, array_agg(position), array_agg(0), array_agg(position), array_agg(1), 1 from millrace.outbox
	       group by shard, position >> 10`)
	exec(`insert into millrace.inbox (consumer, event_id, state, topic, payload_hash)
	      select c, event_id, 'done', 'orders', '' from millrace.outbox, unnest(array['a', 'b']) c`)
	exec(`insert into millrace.ledger_run (id, state, snapshot, lsn, anchor, watermark, plan)
	      values ('00000000-0000-0000-0000-000000000001', 'running', pg_current_snapshot(), '0/0', '', now(), '{}')`)
	exec(`insert into millrace.ledger_seen (run_id, block, bits) select '00000000-0000-0000-0000-000000000001', n, decode(repeat('ff', 1024), 'hex')
	        from generate_series(0, 10) n`)
	exec(`insert into millrace.ledger_exception select '00000000-0000-0000-0000-000000000001', position, shard, true, false from millrace.outbox`)

	list := func(of func(n int) string) string {
		values := make([]string, pageRows)
		for n := range values {
			values[n] = of(5000 + n)
		}
		return "'{" + strings.Join(values, ",") + "}'"
	}
	same := func(value string) string { return list(func(int) string { return value }) }
	const (
		snapshot  = `'1000000000:1000000000:'`
		run       = `'00000000-0000-0000-0000-000000000001'`
		ranges    = `'{20,21}', '{7000,7000}', '{9000,9000}'`
		knowledge = snapshot + `, ` + run + `, '{orders}', '{0}', '{0}', '{20001}', '{false}', ` +
			`'{"readers":[{"consumer":"a","topic":"orders"},{"consumer":"b","topic":"orders"}]}', '{}', '{}', ` + snapshot + `, ` + run + `, `
	)
	ids, versions := list(func(n int) string { return strconv.Itoa(n / 10) }), list(func(n int) string { return strconv.Itoa(n%10 + 1) })
	records := strings.Join([]string{
		same("orders"), same("0"), list(strconv.Itoa), list(func(n int) string { return "e" + strconv.Itoa(n*5) }), same("1"), same("00"), same("order"), ids, versions, same(`""`),
		same("e5"), same("e6"),
	}, ", ")
	statements := []struct{ files, arguments string }{
		{"topic", snapshot + `, ` + records},
		{"topic_match", snapshot + `, '{orders}', ` + list(func(n int) string { return "e" + strconv.Itoa(n) }) + ", " + same("1") + `, '\x00'`},
		{"page_events", `7000, 30000, 100`},
		{"page_receipts", `7000, 30000, 100`},
		{"page_exceptions", run + `, 7000, 0, 100`},
		{"scope_late", snapshot + `, 20000`},
		{"plan_consumers", snapshot},
		{"plan_facts", ``},
		{"event classify event_counts", knowledge + ranges + `, null, '{}', now(), 30000, 86400000, null, '{a}', '{orders}', '{0}', '{5}', '{7}', 7000, 8000, '{}'`},
		{"operation classify operation_counts", knowledge + same("order") + ", " + ids + ", " + versions + `, '{done}', null`},
		{"receipt", snapshot + `, ` + ranges},
		{"inbox_all inbox", snapshot + `, '{orders}', 'a', 'e5', 100`},
		{"inbox_new inbox", snapshot + `, '{orders}', 'a', '', null, 100, '1:1:', now() + interval '1 hour'`},
		{"inbox_flagged inbox", snapshot + `, '{orders}', ` + run + `, '', 100`},
		{"version", snapshot + `, ` + ranges + `, null, 1000`},
		{"target_all", `'order', '5', 10`},
		{"target_page", `'order', ` + ranges},
		{"target", snapshot + `, 'order', '{5,6}', 'a', null`},
		{"count", snapshot + `, ` + ranges + `, null, '{}', null`},
	}
	for _, analyzed := range []bool{false, true} {
		if analyzed {
			exec("analyze")
		}
		for _, mode := range []string{"force_custom_plan", "force_generic_plan"} {
			exec("begin")
			exec("set local plan_cache_mode = " + mode)
			exec("select " + postgres.Tx{Planning: ledger.PagePlanning}.Settings())
			for _, s := range statements {
				var statement strings.Builder
				for _, file := range strings.Fields(s.files) {
					content, err := os.ReadFile("sql/" + file + ".sql")
					require.NoError(t, err)
					statement.Write(content)
				}
				exec("prepare page as " + postgres.Statement(ledger.NumberParameters(statement.String()), postgres.DefaultSchema))
				testkit.NoNodeLooksAtMore(t, conn, strings.TrimSuffix("execute page("+s.arguments+")", "()"), rows/8, s.files, ", ", mode, ", analyzed: ", analyzed)
				exec("deallocate page")
			}
			exec("rollback")
		}
	}
	require.Less(t, 20*pageRows, rows/8, "the bound tells a page from a table")
}
