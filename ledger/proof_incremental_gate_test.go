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
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/reconciliation"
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
		reconciliation.PassTopic, reconciliation.PassEvent, reconciliation.PassEvent, reconciliation.PassOperation, reconciliation.PassOperation, reconciliation.PassReceipt, reconciliation.PassInbox, reconciliation.PassInbox,
		reconciliation.PassVersion, reconciliation.PassTarget, reconciliation.PassCount,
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
		if p.Pass == reconciliation.PassTopic {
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
		if p.Pass == reconciliation.PassReceipt { // after the events were classified, before they are counted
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

const (
	pastBlocks  = 4
	blockEvents = 20
	pastEvents  = pastBlocks * blockEvents
)

// small makes the slice one block of the past.
func small(config ledger.Config) ledger.Config {
	config.PageSize = blockEvents
	return config
}

// nextBlock makes later events fall into another block of tallies.
func (s *shop) nextBlock() {
	s.exec(`select setval('millrace.outbox_position_seq', nextval('millrace.outbox_position_seq') + 1024)`)
}

// past writes, sends and handles some blocks of events. The orders of block b are "pastb-0" to "pastb-3", with five versions each.
func (s *shop) past() {
	s.t.Helper()
	for b := range pastBlocks {
		s.changes(fmt.Sprintf("past%d-", b), blockEvents/5, 5)
		s.nextBlock()
	}
	s.change("top", 1)
	s.settled()
	s.age()
}

// age moves what has happened behind the horizon of the next run.
func (s *shop) age() {
	s.exec(`update operation set committed_at = committed_at - interval '10 minutes';
	        update millrace.inbox set updated_at = updated_at - interval '10 minutes'`)
}

func provenShop(t *testing.T, config func(*shop) ledger.Config) (*shop, ledger.Config) {
	t.Helper()
	s := newShop(t, 2)
	s.past()
	c := small(config(s))
	first := s.incremental(c)
	require.False(t, first.Incremental, "there was no proof to continue")
	require.EqualValues(t, pastEvents+1, first.EventsRead)
	return s, c
}

// continued makes a run that must not read everything.
func (s *shop) continued(config ledger.Config) ledger.Report {
	s.t.Helper()
	report := s.incremental(config)
	require.True(s.t, report.Incremental)
	return report
}

// agrees checks a report against that of a run which reads everything now.
func (s *shop) agrees(config ledger.Config, got ledger.Report) {
	s.t.Helper()
	want := s.run(config)
	require.False(s.t, want.Incremental)
	said := func(r ledger.Report) []any {
		r.Objective.OldestPendingMS = 0
		return []any{found(r), r.Explained, r.Operations, r.Sum, r.States, r.Sources, r.Consumers, r.Topics, r.Objective}
	}
	require.Equal(s.t, said(want), said(got))
}

func TestAnIncrementalRunReadsNewEventsAndASliceAndReportsAll(t *testing.T) {
	t.Parallel()
	s, config := provenShop(t, (*shop).config)
	s.changes("new", 2, 3)
	s.settled()
	s.db = testkit.Open(t, "pgx", testkit.As(t, s.dsn, migrations.Reconcile))
	report := s.continued(config)
	require.EqualValues(t, 6+1+blockEvents, report.EventsRead, "the new events, the rest of their block, and the slice")
	require.EqualValues(t, pastEvents+7, report.Categories[ledger.Consumed])
	require.EqualValues(t, pastBlocks+1, report.SliceRuns)
	require.Positive(t, report.SliceSeconds)
	s.agrees(config, report)
}

func TestARecordOfAnEventAfterTheWatermarkIsJudgedByTheNextRun(t *testing.T) {
	t.Parallel()
	s, config := provenShop(t, (*shop).bare)
	s.exec(`alter table millrace.outbox_cleaned rename to away`) // the run fails after its watermark, and before it reads the topics' ends
	_, err := s.ledger(config).RunIncremental(t.Context())
	require.Error(t, err)
	s.exec(`alter table millrace.away rename to outbox_cleaned`)
	s.change("after", 1)
	forged := s.record(eventID("after", 1), "other")
	s.produce(forged)
	s.settled()
	s.produce(s.record(eventID("top", 1), `{"version":1}`)) // so that the forged record is not the last
	require.Empty(t, found(s.continued(config)))
	require.Equal(t, []string{"payload_mismatch " + place(forged)}, found(s.continued(config)))
}

func TestARestoredEventIsLookedForAtItsOldOffset(t *testing.T) {
	t.Parallel()
	s, config := provenShop(t, (*shop).bare)
	s.exec(`update millrace.outbox set xid = pg_current_xact_id() where aggregate_id like 'past0-%'`)
	report := s.continued(config)
	require.Empty(t, found(report))
	s.agrees(config, report)
}

func (s *shop) editMark(path, to string) {
	s.exec(`update millrace.ledger_proof set xid = pg_current_xact_id(), marks = jsonb_set(marks, $1::text::text[], $2::text::jsonb)`,
		fmt.Sprintf("{partitions,%s/0,%s}", s.topic, path), to)
}

// deleteProven deletes events as retention does.
func (s *shop) deleteProven(which string) {
	s.exec(`with gone as (delete from millrace.outbox where ` + which + ` returning position)
	        update millrace.outbox_receipt_batch b set (positions, kafka_partitions, kafka_offsets) = (
	          select coalesce(array_agg(p), '{}'), coalesce(array_agg(k), '{}'), coalesce(array_agg(o), '{}')
	            from unnest(b.positions, b.kafka_partitions, b.kafka_offsets) u(p, k, o) where p not in (table gone));
	        update millrace.ledger_control set cleaned_until = (select max(watermark) from millrace.ledger_run where state = 'done');
	        insert into millrace.outbox_cleaned (topic, kafka_partition, judged_below)
	        select t.topic, t.partition, max(t."end") from millrace.ledger_run, jsonb_to_recordset(report -> 'topics') t(topic text, partition int, "end" bigint)
	         group by 1, 2 on conflict (topic, kafka_partition) do update set judged_below = excluded.judged_below`)
}

func TestTheObjectiveForgetsProvenEventsThatLeaveItsWindow(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	s.past()
	s.exec(`update millrace.outbox set created_at = created_at - interval '2 hours' where aggregate_id like 'past0-%' or aggregate_id = 'past1-0'`)
	config := small(s.bare())
	require.EqualValues(t, blockEvents+5, s.run(config).Objective.Late)
	s.exec(`create or replace function millrace.clock() returns timestamptz language sql volatile as $$ select clock_timestamp() + interval '23 hours' $$`)
	report := s.continued(config)
	require.Zero(t, report.Objective.Late)
	s.agrees(config, report)
}

func TestANewOperationWithAProvenEventIsADuplicate(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	s.past()
	s.exec(`update millrace.outbox set created_at = created_at - interval '10 minutes'`)
	config := small(s.config())
	s.run(config)
	id := value[string](s, `insert into operation (aggregate_id, version) values ('past2-1', 2) returning id::text`)
	for range 2 {
		require.Equal(t, []string{"duplicate_operation orders/" + id}, found(s.continued(config)))
	}
}

func TestRunDoesNotResumeAnIncrementalRun(t *testing.T) {
	t.Parallel()
	s, config := provenShop(t, (*shop).bare)
	interrupted := s.interruptIncremental(config, reconciliation.PassEvent)
	report := s.run(config)
	require.NotEqual(t, interrupted, report.RunID)
	require.EqualValues(t, pastEvents+1, report.EventsRead)
	require.EqualValues(t, pastEvents+1, report.Sum, "the abandoned run's tallies do not count")
}

// interruptIncremental is interruptIn for an incremental run. It returns the run's id.
func (s *shop) interruptIncremental(config ledger.Config, pass string) string {
	s.t.Helper()
	ctx, cancel := context.WithCancel(s.t.Context())
	defer cancel()
	var id string
	config.OnProgress = func(p ledger.Progress) {
		if p.Pass == pass {
			id = p.RunID
			cancel()
		}
	}
	_, err := s.ledger(config).RunIncremental(ctx)
	require.Error(s.t, err)
	require.NotEmpty(s.t, id, "pass %s was not interrupted: %v", pass, err)
	return id
}

func TestAScheduleWaitsItsIntervalFromTheEndOfTheNewestRun(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		newest string
		runs   int
	}{
		"another process's long run has just ended": {`watermark = watermark - interval '2 hours', report = report || '{"seconds": 7200}'`, 0},
		"it ended an interval ago":                  {`watermark = watermark - interval '2 hours'`, 1},
		"the clock was ahead":                       {`watermark = watermark + interval '1 day'`, 1},
		"the database has restarted":                {`anchor = 'earlier'`, 1},
		"it lacked the schedule's sources":          {`plan = plan || '{"sources": []}'`, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShop(t, 1)
			s.run(s.config())
			s.exec(`update millrace.ledger_run set ` + c.newest)
			s.exec(`update millrace.ledger_run set report = jsonb_set(report, '{watermark,time}', to_jsonb(watermark))`)
			schedule := ledger.NewSchedule(s.ledger(s.config()), time.Hour, nil)
			pause, err := schedule.Step(t.Context())
			require.NoError(t, err)
			require.InDelta(t, time.Hour, pause, float64(soon))
			_, err = schedule.Step(t.Context())
			require.NoError(t, err)
			require.Equal(t, c.runs, value[int](s, `select count(*) - 1 from millrace.ledger_run`))
		})
	}
}
