//go:build gate

package ledger_test

import (
	"context"
	"database/sql"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/migrations"
)

var withAndWithoutSources = map[string]func(*shop) ledger.Config{"with a source": (*shop).config, "without": (*shop).bare}

func TestIncrementalRunsFindEveryNewFaultAndKeepListingIt(t *testing.T) {
	t.Parallel()
	for name, configure := range withAndWithoutSources {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, config := provenShop(t, configure)
			f := plant(s)
			s.nextBlock()
			s.change("above", 1)
			first := s.continued(config)
			require.Subset(t, found(first), f.common())
			var later ledger.Report
			for range 2 {
				later = s.continued(config)
				require.Equal(t, found(first), found(later))
			}
			require.Less(t, later.EventsRead, int64(pastEvents), "the faults are not in the slice")
			s.agrees(config, later)
		})
	}
}

func TestTheSliceFindsEveryOldFault(t *testing.T) {
	t.Parallel()
	for name, configure := range withAndWithoutSources {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, config := provenShop(t, configure)
			runs := s.continued(config).SliceRuns
			s.exec(`delete from millrace.outbox where event_id = 'past0-0-v3';
			        update millrace.outbox set payload = 'other' where event_id = 'past1-0-v1';
			        update projection set version = 4 where id = 'past2-0';
			        update projection set version = 9 where id = 'past2-1';
			        delete from millrace.inbox where event_id = 'past3-0-v2';
			        with gone as (delete from millrace.outbox where event_id = 'past3-1-v2' returning position)
			        update millrace.outbox_receipt_batch set positions = array_replace(positions, (table gone), (table gone) - 1);
			        insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, updated_at)
			        select consumer, 'phantom', state, topic, payload_hash, updated_at from millrace.inbox limit 1`)
			var report ledger.Report
			for range runs + 1 {
				report = s.continued(config)
				require.Less(t, report.EventsRead, int64(pastEvents))
			}
			require.GreaterOrEqual(t, len(found(report)), 4)
			s.agrees(config, report)
		})
	}
}

func TestAnInterruptedIncrementalRunCountsNothingTwice(t *testing.T) {
	t.Parallel()
	s, config := provenShop(t, (*shop).config)
	plant(s)
	var id string
	for _, pass := range []string{
		ledger.PassTopic, ledger.PassEvent, ledger.PassEvent, ledger.PassOperation, ledger.PassOperation, ledger.PassReceipt, ledger.PassInbox, ledger.PassInbox,
		ledger.PassVersion, ledger.PassTarget, ledger.PassCount,
	} {
		id = s.interruptIncremental(config, pass)
	}
	report := s.continued(config)
	require.Equal(t, id, report.RunID)
	s.agrees(config, report)
}

func TestIncrementalRunsAgreeWithAFullRunAfterRandomHistories(t *testing.T) {
	t.Parallel()
	s, config := provenShop(t, (*shop).config)
	seed := rand.Uint64()
	t.Log("seed", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	var open []*sql.Tx
	for step := range 60 {
		order := fmt.Sprint("random", step, "-")
		switch random.IntN(10) {
		case 0:
			tx, err := s.db.BeginTx(t.Context(), nil)
			require.NoError(t, err)
			require.NoError(t, s.write(t.Context(), tx, order, 1, ""))
			open = append(open, tx)
		case 1:
			if len(open) > 0 {
				require.NoError(t, open[0].Commit())
				open = open[1:]
			}
		case 2:
			s.nextBlock()
		case 3:
			s.relay()
		case 4:
			require.NoError(t, s.project(t.Context()))
		case 5:
			s.produce(s.record(order, "{}"))
		case 6, 7:
			s.changes(order, 1+random.IntN(4), 1+random.IntN(4))
		default:
			s.continued(config)
		}
		if step%20 == 19 {
			s.agrees(config, s.continued(config))
		}
	}
}

func TestAnIncrementalRunFindsTheEventsThatARecreatedTopicLost(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	s.past()
	config := small(s.bare())
	s.run(config)
	records := testkit.ReadTopic(t, s.topic)
	lost := string(records[0].Headers[slices.IndexFunc(records[0].Headers, func(h kgo.RecordHeader) bool { return h.Key == "event_id" })].Value)
	testkit.DeleteTopic(t, testkit.Kafka(t), s.topic)
	testkit.MakeTopic(t, testkit.Kafka(t), s.topic, 1)
	records[0] = records[1] // the topic gets the same length and the same last record
	for _, r := range records {
		s.produce(&kgo.Record{Topic: s.topic, Key: r.Key, Value: r.Value, Headers: r.Headers, Timestamp: r.Timestamp})
	}
	s.exec(`update millrace.ledger_control set cleaned_until = now() - interval '1 day'`)
	require.Equal(t, []string{"missing_in_topic " + lost}, found(s.incremental(config)))
	require.Zero(t, value[int](s, `select count(floor) from millrace.ledger_run`), "retention must wait for this run")
}

func TestAnIncrementalRunFindsWhatExpiredBeforeItWasConsumed(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	s.past()
	config := small(s.bare())
	config.Consumers[0].Name = s.reader("projector")
	s.exec(`update millrace.inbox set consumer = $1`, config.Consumers[0].Name)
	var at kadm.Offsets
	at.AddOffset(s.topic, 0, pastEvents+1, -1)
	require.Eventually(t, func() bool {
		return testkit.Admin(t).CommitAllOffsets(t.Context(), config.Consumers[0].Name, at) == nil
	}, soon, tick)
	s.changes("lost", 1, 2)
	s.relay()
	s.run(config)
	at.AddOffset(s.topic, 0, pastEvents+3, -1)
	_, err := testkit.Admin(t).DeleteRecords(t.Context(), at)
	require.NoError(t, err)
	report := s.continued(config)
	require.Equal(t, []string{fmt.Sprintf("behind_log %s/%s/0/%d", config.Consumers[0].Name, s.topic, pastEvents+1)}, found(report))
	s.agrees(config, report)
}

func TestIncrementalRunsFindNewAndOldSkippedRecords(t *testing.T) {
	t.Parallel()
	g := newGroup(t)
	g.foreign(strings.Split("abcdefghijkl", "")...)
	g.drain(g.db)
	g.age()
	g.exec(`analyze millrace.inbox`)
	config := ledger.Config{Connection: g.connection(), PageSize: 4}
	g.run(config)

	g.foreign("taken")
	g.drain(anotherDatabase(t))
	report := g.continued(config)
	require.Equal(t, []string{g.gap(12, 12)}, found(report))

	g.exec(`delete from millrace.inbox where event_id = 'b'`)
	require.Equal(t, []string{g.gap(12, 12)}, found(g.continued(config)), "the slice has not reached it")
	for range report.SliceRuns {
		report = g.continued(config)
	}
	require.Equal(t, []string{g.gap(1, 1), g.gap(12, 12)}, found(report))
}

func TestAnIncrementalRunLeapsBetweenFlaggedRecords(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	var want []string
	for i := range 3 {
		stray := s.record(fmt.Sprint("stray", i), "{}")
		s.produce(stray)
		want = append(want, "extra_in_topic "+place(stray))
		s.exec(`insert into millrace.outbox (event_id, topic, payload) select gen_random_uuid(), $1, sha512(n::text::bytea) from generate_series(1, 4500) n`, s.topic)
		s.relay()
	}
	config := ledger.Config{Connection: s.connection(), PageSize: 1000}
	s.run(config)
	var records int64
	config.OnProgress = func(p ledger.Progress) {
		if p.Pass == ledger.PassTopic {
			records = p.Done
		}
	}
	require.Equal(t, sorted(want), found(s.continued(config)))
	require.InDelta(t, config.PageSize, records, 50, "the slice and the flagged records")
}

func TestRunsAndFindingsOfFormat18AreContinued(t *testing.T) {
	t.Parallel()
	script, err := migrations.SQL(migrations.Config{})
	require.NoError(t, err)
	const last = "is_applied) values (18, true);"
	script, _, _ = strings.Cut(script, last)
	db, dsn := testkit.Database(t)
	s := &shop{t: t, db: db, dsn: dsn, topic: testkit.Topic(t, 1)}
	s.exec(script + last + shopTables)
	s.produce(s.record("accepted", "{}"), s.record("open", "{}"))
	s.exec(`with run as (
	          insert into millrace.ledger_run (id, state, snapshot, lsn, anchor, watermark, plan, report, balanced)
	          select gen_random_uuid(), state, pg_current_snapshot(), '0/0', millrace.anchor(), now(), '{"sources": [], "targets": [], "ready": true}', report::jsonb, balanced
	            from (values ('done', '{}', false), ('running', null, null)) v(state, report, balanced) returning id, state
	        ), explained as (insert into millrace.ledger_explanation (kind, subject, reason, actor) values ('extra_in_topic', $1 || '/0/0', 'known', 'ann'))
	        insert into millrace.ledger_finding (run_id, kind, subject, found_at) select id, 'extra_in_topic', $1 || '/0/1', '2020-01-01Z' from run where state = 'done'`, s.topic)
	require.NoError(t, migrations.Up(context.Background(), db, migrations.Config{}))
	s.past()
	config := small(s.bare())
	require.False(t, s.incremental(config).Incremental)
	report := s.continued(config)
	require.Equal(t, []string{"extra_in_topic " + s.topic + "/0/1"}, found(report))
	require.EqualValues(t, 1, report.Explained)
	require.True(t, slices.ContainsFunc(report.Anomalies, func(f ledger.Finding) bool { return f.FoundAt.Year() == 2020 }))
}

func TestExceptionsAreReadAgainUntilTheyAreSettled(t *testing.T) {
	t.Parallel()
	s, config := provenShop(t, (*shop).config)
	s.changes("unconsumed", 2, 1)
	s.relay()
	s.changes("unsent", 3, 1)
	late, err := s.db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	s.nextBlock()
	require.NoError(t, s.write(t.Context(), late, "late", 1, ""))
	s.nextBlock()
	s.change("above", 1)
	for range 2 {
		require.Equal(t, map[string]int64{"done": pastEvents + 1, "awaiting": 2, "pending": 4}, s.continued(config).States)
	}
	require.NoError(t, late.Commit())
	s.settled()
	require.Equal(t, map[string]int64{"done": pastEvents + 8}, s.continued(config).States)
	require.Zero(t, value[int](s, `select count(*) from millrace.ledger_exception`))
	s.agrees(config, s.continued(config))
}

func TestTheProofIsDroppedWhenItNoLongerHolds(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*shop, *ledger.Config){
		"a dump copied it": func(s *shop, _ *ledger.Config) {
			s.exec(`with dumped as (delete from millrace.ledger_proof returning *) insert into millrace.ledger_proof select * from dumped`)
		},
		"an older program made a run": func(s *shop, _ *ledger.Config) {
			s.exec(`insert into millrace.ledger_run (id, state, snapshot, lsn, anchor, watermark, plan, report, balanced)
			        values (gen_random_uuid(), 'done', pg_current_snapshot(), '0/0', millrace.anchor(), now(), '{"sources": [], "targets": []}', '{}', true)`)
		},
		"the topic has another consumer": func(s *shop, c *ledger.Config) {
			c.Consumers = append(c.Consumers, ledger.Consumer{Name: "mailer", Topics: []string{s.topic}})
		},
		// Truncating a partition takes a broker's restart, so these two change what the proof knows of it.
		"a partition is shorter":              func(s *shop, _ *ledger.Config) { s.editMark("end", "1000") },
		"a partition has another last record": func(s *shop, _ *ledger.Config) { s.editMark("last,sum", `"other"`) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, config := provenShop(t, (*shop).bare)
			change(s, &config)
			report := s.incremental(config)
			require.False(t, report.Incremental)
			require.EqualValues(t, pastEvents+1, report.EventsRead)
			require.EqualValues(t, pastEvents+1, report.Sum)
			require.Empty(t, found(report))
		})
	}
}

func TestEventsBelowTheFloorMayBeDeletedDuringARun(t *testing.T) {
	t.Parallel()
	s, config := provenShop(t, (*shop).bare)
	s.exec(`insert into millrace.retention_cleaner (policy, name) values ('{"outbox_ms": 1}', 'cleaner')`)
	deleting := config
	deleting.OnProgress = func(p ledger.Progress) {
		if p.Pass == ledger.PassReceipt { // after the events were classified, before they are counted
			s.deleteProven(`(aggregate_id like 'past0-%' or aggregate_id like 'past1-_' and aggregate_version < 3 or aggregate_id = 'past3-0')
			                and created_at < (select floor from millrace.ledger_run where state = 'running')`)
		}
	}
	require.Empty(t, found(s.continued(deleting)))
	report := s.continued(config)
	require.EqualValues(t, pastEvents+1-blockEvents-8-5, report.Operations)
	s.agrees(config, report)
}

func TestRunsWithAndWithoutSourcesContinueEachOther(t *testing.T) {
	t.Parallel()
	s, rich := provenShop(t, (*shop).config)
	require.EqualValues(t, pastEvents+1, s.continued(small(s.bare())).Sources[0].Operations)
	s.exec(`update projection set version = 4 where id = 'past0-0'`)
	report := s.continued(rich)
	require.Equal(t, []string{"projection_behind balance/past0-0"}, found(report))
	s.agrees(rich, report)
}

func TestAFailedOperationOfAnEarlierRunLeavesNoGap(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	s.exec(`insert into operation (aggregate_id, version, failure) values ('past0-0', 6, 'declined')`)
	s.past()
	config := small(s.config())
	s.run(config)
	s.continued(config) // the slice passes the failed operation
	s.change("past0-0", 7)
	s.settled()
	report := s.continued(config)
	require.Empty(t, found(report))
	s.agrees(config, report)
}
