package handlers_test

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"testing"
	"time"
	_ "time/tzdata"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/process/series"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/millracetest"
	"github.com/millrace-go/millrace/router"
)

var rang = handlers.Event[string]{Topic: "bells", Type: "rang"}

func dayAndTime(at time.Time) string { return at.Format("02 15:04") }

// tower is a database whose clock stands still until it is set.
type tower struct {
	t   *testing.T
	db  *sql.DB
	dsn string // of a writer
}

func newTower(t *testing.T, start string) tower {
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, `create table dial as select now() as at; grant select on dial to public;
		create or replace function millrace.clock() returns timestamptz language sql volatile as 'select at from public.dial'`)
	w := tower{t, db, testkit.As(t, dsn, migrations.Writer)}
	w.at(start)
	return w
}

// process returns a router that does not run, so that the test decides when it looks at its series.
func (w tower) process(driver string) *router.Router {
	r, err := router.New(testkit.Open(w.t, driver, w.dsn), router.Config{ConsumeOnly: true}, nil)
	require.NoError(w.t, err)
	w.t.Cleanup(func() { require.NoError(w.t, r.Close()) })
	return r
}

func (w tower) start(cron string, attributes ...event.Attribute) *router.Router {
	r := w.process("postgres")
	require.NoError(w.t, rang.Every(r, "bell", cron, "UTC", dayAndTime, attributes...))
	require.NoError(w.t, w.step(r))
	return r
}

func (w tower) step(r *router.Router) error {
	_, err := series.Of(r.Outbox()).Step(w.t.Context())
	return err
}

// at sets the clock to a day and time of January 2030, and lets the processes look.
func (w tower) at(dayAndTime string, processes ...*router.Router) {
	testkit.Exec(w.t, w.db, "update dial set at = $1", "2030-01-"+dayAndTime+"Z")
	for _, r := range processes {
		require.NoError(w.t, w.step(r))
	}
}

func (w tower) ticks() []string {
	return testkit.Column[string](w.t, w.db, "select convert_from(payload, 'UTF8')::jsonb ->> 0 from millrace.outbox order by position")
}

func TestASeriesBeginsWithItsNextInstantAndCatchesUpOnce(t *testing.T) {
	t.Parallel()
	w := newTower(t, "01 12:00")
	a, b := w.start("0 3 * * *"), w.start("0 3 * * *")
	w.at("02 02:59:59.999999", a, b)
	require.Empty(t, w.ticks())
	w.at("02 03:00", a, b)
	w.at("05 12:00")
	a, b = w.start("0 3 * * *"), w.start("0 3 * * *")
	w.at("09 12:00", b, a) // as after an outage of the database
	require.Equal(t, []string{"02 03:00", "05 03:00", "09 03:00"}, w.ticks())
}

func TestTwoSchedulesOfASeriesShareInstantsAndCatchUpOnce(t *testing.T) {
	t.Parallel()
	w := newTower(t, "01 12:01")
	a, b := w.start("*/20 * * * *"), w.start("*/30 * * * *")
	for _, now := range []string{"01 12:20", "01 12:30", "01 12:40", "01 13:00", "01 15:35"} {
		w.at(now, a, b)
	}
	require.Equal(t, []string{"01 12:20", "01 12:30", "01 12:40", "01 13:00", "01 15:20"}, w.ticks())
}

func TestAChangedScheduleDoesNotTickForThePast(t *testing.T) {
	t.Parallel()
	w := newTower(t, "01 02:00")
	w.at("01 03:00", w.start("0 3 * * *"))
	w.at("01 12:00")
	w.start("0 4 * * *")
	w.at("02 03:30")
	w.at("02 04:00", w.start("0 4 * * *"))
	w.at("03 04:30") // no process ran at 04:00
	w.at("03 05:00", w.start("0 5 * * *"))
	require.Equal(t, []string{"01 03:00", "02 04:00", "03 05:00"}, w.ticks())
}

func TestARolledBackScheduleLeavesNoOverdueSeries(t *testing.T) {
	t.Parallel()
	w := newTower(t, "01 12:30")
	daily := w.start("0 3 * * *")
	w.start("@hourly")
	w.at("01 13:30", daily)
	require.Equal(t, "02 03:00", dayAndTime(testkit.Scan[time.Time](t, w.db, "select next_at from millrace.outbox_series").UTC()))
	require.Empty(t, w.ticks())
}

func TestATickThatIsRepeatedAfterARestoreHasTheSameID(t *testing.T) {
	t.Parallel()
	var ids []string
	for _, now := range []string{"01 03:00", "01 09:00"} {
		w := newTower(t, "01 02:00")
		w.at(now, w.start("0 3 * * *"))
		ids = append(ids, testkit.Scan[string](t, w.db, "select event_id from millrace.outbox"))
	}
	require.Equal(t, ids[0], ids[1])
}

func TestAFailingSeriesKeepsItsTickAndStopsNoOther(t *testing.T) {
	t.Parallel()
	w := newTower(t, "01 12:30")
	r, broken := w.process("pgx"), true
	require.NoError(t, rang.Every(r, "cracked", "@hourly", "Europe/Berlin", func(at time.Time) string {
		if broken {
			panic("no clapper")
		}
		return dayAndTime(at)
	}))
	require.NoError(t, rang.Every(r, "sound", "@hourly", "UTC", dayAndTime))
	w.at("01 12:30", r)
	w.at("01 13:00")
	require.EqualError(t, w.step(r), `series "cracked" of rang: panic: no clapper`)
	broken = false
	w.at("01 13:01", r)
	require.Equal(t, []string{"01 13:00", "01 14:00"}, w.ticks())

	testkit.Exec(t, w.db, "revoke all on millrace.outbox_series from "+testkit.Scan[string](t, r.DB(), "select current_user"))
	w.at("01 14:00")
	require.ErrorContains(t, w.step(r), "migrate grants --writer")
}

func TestAClockThatWentBackIsReportedAndRepeatsNoTick(t *testing.T) {
	t.Parallel()
	w := newTower(t, "01 12:30")
	r := w.start("@hourly")
	w.at("01 13:00", r)
	w.at("01 12:59:30", r)
	w.at("01 13:00", r)
	w.at("20 00:00", r)
	w.at("01 13:30")
	require.ErrorContains(t, w.step(r), "silent until 2030-01-20T00:00:00Z")
	testkit.Exec(t, w.db, "delete from millrace.outbox_series")
	w.at("01 13:40", r)
	w.at("01 14:00", r)
	require.Equal(t, []string{"01 13:00", "20 00:00", "01 14:00"}, w.ticks())
}

func TestEveryRefusesABadDeclaration(t *testing.T) {
	t.Parallel()
	r := newTower(t, "01 12:00").start("@daily")
	require.ErrorContains(t, rang.Every(r, "bell", "@hourly", "UTC", dayAndTime), "declared already")
	require.ErrorContains(t, rang.Every(r, strings.Repeat("k", 256), "@hourly", "UTC", dayAndTime), "1 to 255 bytes")
	err := handlers.Event[string]{Type: "rang"}.Every(nil, "k", "often", "Mars", nil)
	for _, problem := range []string{"often", "Mars", "Topic", "payload is nil", "Registrar"} {
		require.ErrorContains(t, err, problem)
	}
	require.NoError(t, r.Close())
	require.ErrorIs(t, rang.Every(r, "late", "@hourly", "UTC", dayAndTime), router.ErrClosed)
}

func TestASeriesTicksOnARouterThatWasRunningBeforeMount(t *testing.T) {
	t.Parallel()
	w := newTower(t, "01 12:30")
	w.start("@hourly")
	w.at("01 13:00")
	running := w.process("pgx")
	testkit.Run(t, running)
	mounted, err := router.Mount(running.Router(), running.DB(), router.Config{
		SubscriberConstructor: func(string, string) (message.Subscriber, error) { return nil, errors.ErrUnsupported },
	}, nil)
	require.NoError(t, err)
	defer func() { require.NoError(t, mounted.Close()) }()
	require.NoError(t, rang.Every(mounted, "bell", "@hourly", "UTC", dayAndTime))
	require.Eventually(t, func() bool { return len(w.ticks()) == 1 }, patience, 10*time.Millisecond)
}

func TestAdvanceTicksASeriesAndADeadLetterDoesNotEndIt(t *testing.T) {
	t.Parallel()
	kit := millracetest.New(t, millracetest.Config{})
	ended := handlers.Event[time.Time]{Topic: "days", Type: "ended", Aggregate: "shop", AggregateID: func(time.Time) string { return "1" }}
	first := kit.Now().UTC().Add(12 * time.Hour).Truncate(time.Minute)
	require.NoError(t, ended.Every(kit, "shop", first.Format("4 15 * * *"), "UTC", func(at time.Time) time.Time { return at }, event.Tenant("acme")))
	require.NoError(t, rang.Every(kit, "bell", first.Format("4 15 * * *"), "UTC", dayAndTime))
	var handled []time.Time
	require.NoError(t, kit.Consume("closing", handlers.ConsumerConfig{}, ended.On(func(_ context.Context, _ *sql.Tx, at time.Time) error {
		if at.Equal(first) {
			return event.Permanent(errors.New("the till is open"))
		}
		handled = append(handled, at)
		return nil
	})))
	kit.Advance(3 * 24 * time.Hour)

	require.Len(t, kit.DeadLetters(), 1)
	require.Equal(t, []time.Time{first.AddDate(0, 0, 1), first.AddDate(0, 0, 2)}, handled)
	last, err := event.Parse(kit.Events("days")[2].Message)
	require.NoError(t, err)
	require.Equal(t, []any{int64(3), "1", "acme"}, []any{last.AggregateVersion, last.PartitionKey, last.Tenant})
	require.WithinDuration(t, handled[1], last.Time, patience)
	require.Equal(t, "bell", kit.Events("bells")[2].Message.Metadata[event.PartitionKeyKey])
}
