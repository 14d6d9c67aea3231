package ledger_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/migrations"
)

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

func (s *shop) incremental(config ledger.Config) ledger.Report {
	s.t.Helper()
	report, err := s.ledger(config).RunIncremental(s.t.Context())
	require.NoError(s.t, err)
	return report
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
	interrupted := s.interruptIncremental(config, ledger.PassEvent)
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
