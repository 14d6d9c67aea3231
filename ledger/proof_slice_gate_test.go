//go:build gate

package ledger_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/ledger"
)

// rewrittenShop has a proof for a topic whose records were changed afterwards. The proof gets the topic's new id, because a broker that
// loses records keeps the id.
func rewrittenShop(t *testing.T, rewrite func(s *shop, records []*kgo.Record)) (*shop, ledger.Config) {
	t.Helper()
	s := newShop(t, 1)
	s.past()
	config := small(s.bare())
	s.run(config)
	var records []*kgo.Record
	for _, r := range testkit.ReadTopic(t, s.topic) {
		records = append(records, &kgo.Record{Topic: s.topic, Key: r.Key, Value: r.Value, Headers: r.Headers, Timestamp: r.Timestamp})
	}
	s.wipe(func(*kgo.Record) bool { return true })
	rewrite(s, records)
	topics, err := testkit.Admin(t).ListTopics(t.Context(), s.topic)
	require.NoError(t, err)
	s.exec(`update millrace.ledger_proof set xid = pg_current_xact_id(), marks = jsonb_set(marks, array['topics', $1], to_jsonb($2::text))`,
		s.topic, fmt.Sprintf("%x", [16]byte(topics[s.topic].ID)))
	return s, config
}

func TestAMarkerAtTheOffsetOfTheSealPutsTheProofInDoubt(t *testing.T) {
	t.Parallel()
	var lost string
	s, config := rewrittenShop(t, func(s *shop, records []*kgo.Record) {
		lost = header(records[pastEvents], event.IDKey)
		client, err := kgo.NewClient(kgo.SeedBrokers(testkit.Kafka(t)...), kgo.TransactionalID(s.topic))
		require.NoError(t, err)
		defer client.Close()
		require.NoError(t, client.BeginTransaction())
		require.NoError(t, client.ProduceSync(t.Context(), records[:pastEvents]...).FirstErr())
		require.NoError(t, client.EndTransaction(t.Context(), kgo.TryCommit))
		s.produce(records[0])
	})
	// The slice is at the oldest block, so only the seal can tell.
	s.exec(`update millrace.ledger_proof set xid = pg_current_xact_id(), marks = marks || '{"slice": 1}'`)
	require.Equal(testkit.Promise(t), []string{lost}, missing(s.incremental(config)))
}

func TestTheSliceMissesARecordBelowAnIntactSeal(t *testing.T) {
	t.Parallel()
	var lost string
	s, config := rewrittenShop(t, func(s *shop, records []*kgo.Record) {
		lost = header(records[10], event.IDKey)
		twin := *records[9]
		records[10] = &twin
		s.produce(records...)
	})
	var report ledger.Report
	for run := 0; run < pastBlocks && len(found(report)) == 0; run++ {
		report = s.incremental(config)
	}
	require.Equal(testkit.Promise(t), []string{lost}, missing(report))
	require.Equal(t, []string{lost}, missing(s.continued(config)))
}

func TestRecordsAtOtherOffsetsCostOneFullRun(t *testing.T) {
	t.Parallel()
	s, config := rewrittenShop(t, func(s *shop, records []*kgo.Record) {
		s.produce(append(append(records[40:80:80], records[:40]...), records[80])...)
	})
	full := 0
	for range 3 {
		report := s.incremental(config)
		require.Empty(t, found(report))
		if !report.Incremental {
			full++
		}
	}
	require.Equal(t, 1, full)
}

func TestAnExpiredSealAndSliceLeaveTheProof(t *testing.T) {
	t.Parallel()
	s, config := provenShop(t, (*shop).bare)
	s.expire()
	require.Empty(t, found(s.continued(config)))
}

// classifications notes the arguments of each statement that classifies a page of events.
type classifications struct {
	mu    sync.Mutex
	pages []string
}

func (c *classifications) TraceQueryStart(ctx context.Context, _ *pgx.Conn, query pgx.TraceQueryStartData) context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	if strings.Contains(query.SQL, "'unseen'") {
		c.pages = append(c.pages, fmt.Sprint(query.Args...))
	}
	return ctx
}

func (*classifications) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func TestAnIntactSliceIsClassifiedOnce(t *testing.T) {
	t.Parallel()
	s, config := provenShop(t, (*shop).bare)
	// The slice of events is then far from the slice of records, so its records must be read apart.
	s.exec(`update millrace.ledger_proof set xid = pg_current_xact_id(), marks = marks || '{"slice": 1}'`)
	settings, err := pgx.ParseConfig(s.dsn)
	require.NoError(t, err)
	var noted classifications
	settings.Tracer = &noted
	s.db = stdlib.OpenDB(*settings)
	defer s.db.Close()
	require.Empty(t, found(s.continued(config)))
	require.NotEmpty(t, noted.pages)
	require.Len(t, slices.Compact(slices.Sorted(slices.Values(noted.pages))), len(noted.pages))
}
