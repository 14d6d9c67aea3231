package atleastonce

import (
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/internal/transport"
)

// The answers last 20 ms, so only a test without a database can be sure to meet them.
func TestAnAnswerCountsOnlyWhileNothingHasChanged(t *testing.T) {
	t.Parallel()
	asked := []transport.Waiting{{ID: "first"}, {ID: "x", Key: []byte("k")}}
	deliver := func(id string) func(*lookahead) {
		return func(l *lookahead) { l.remove(id) }
	}
	for name, c := range map[string]struct {
		during, after func(*lookahead) // the SELECT
		places        []int64
		key, uuid     string
		known         bool
	}{
		"another event":       {during: deliver("y"), after: deliver("z"), known: true},
		"a row or a block":    {places: []int64{0}},
		"another key":         {key: "other"},
		"another UUID":        {uuid: "the Unmarshaler's"},
		"a duplicate during":  {during: deliver("x")},
		"a duplicate after":   {after: deliver("x")},
		"a parking meanwhile": {during: (*lookahead).forget},
		"its time is over":    {after: func(m *lookahead) { m.answers[0].until = time.Now() }},
		"it is used": {after: func(m *lookahead) {
			known, _ := m.use(0, asked[1])
			require.True(t, known)
		}},
	} {
		var m lookahead
		expected := m.begin(0, asked[1:])
		if c.during != nil {
			c.during(&m)
		}
		if c.places == nil {
			c.places = []int64{0, 1}
		}
		m.confirm(expected, asked, c.places)
		require.NotZero(t, expected.until)
		expected.until = time.Now().Add(time.Hour)
		if c.after != nil {
			c.after(&m)
		}
		own := asked[1]
		own.UUID = c.uuid
		if c.key != "" {
			own.Key = []byte(c.key)
		}
		known, _ := m.use(0, own)
		require.Equal(t, c.known, known, name)
	}
}

// validAnswer installs an answer that has found all events new, and that lasts for an hour.
func validAnswer(l *lookahead, events ...transport.Waiting) *answer {
	a, all := l.begin(0, events), make([]int64, len(events))
	for i := range all {
		all[i] = int64(i)
	}
	l.confirm(a, events, all)
	a.until = time.Now().Add(time.Hour)
	return a
}

func TestTheNextAnswerIsFetchedWhileTheCurrentOneServes(t *testing.T) {
	t.Parallel()
	var l lookahead
	var events []transport.Waiting
	for n := range 12 {
		events = append(events, transport.Waiting{ID: strconv.Itoa(n)})
	}
	validAnswer(&l, events...)
	for _, e := range events[:9] {
		require.Zero(t, l.runsOut(0))
		l.use(0, e)
	}
	require.Equal(t, 22, l.runsOut(0))

	later := []transport.Waiting{{ID: "later"}}
	next := l.begin(0, later)
	require.Zero(t, l.runsOut(0), "one SELECT at a time")
	known, _ := l.use(0, events[9])
	require.True(t, known)

	validAnswer(&l) // a delivery has asked by itself, so next hears of no change any more
	l.remove("later")
	l.confirm(next, later, []int64{0})
	known, _ = l.use(0, later[0])
	require.False(t, known)
}

func TestRowsAreWrittenBeforeTheAllowanceIsUsedUp(t *testing.T) {
	t.Parallel()
	a := allowance{partitions: map[int32]counts{0: {handled: 1000}}}
	var writes []int
	for n := 1; n <= maxAside+1; n++ {
		mayStepAside, writeNow := a.take(0)
		require.Equal(t, n <= maxAside, mayStepAside)
		if writeNow {
			writes = append(writes, n)
		}
	}
	require.Equal(t, []int{50, 100}, writes)
}

func TestAskingForALoneEventKeepsItsPlan(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	db.SetMaxOpenConns(1)
	testkit.Exec(t, db, "prepare ask as "+postgres.Statement(newEventsSQL, "millrace"))
	for range 10 {
		require.Equal(t, "{0}", testkit.Scan[string](t, db, `execute ask('billing', 'orders', '{a}', '{k}', '{""}', '{0}')`))
	}
	require.Positive(t, testkit.Scan[int](t, db, "select generic_plans from pg_prepared_statements where name = 'ask'"))
}

func TestStatisticsAreRenewedOnlyWhileTheFirstRowsDouble(t *testing.T) {
	t.Parallel()
	grown := make(chan struct{}, 1)
	n := &inserter{grown: grown}
	var signals []int64
	for range 1000 {
		if n.noteGrowth(100); len(grown) > 0 {
			<-grown
			signals = append(signals, n.stored.Load())
		}
	}
	require.Equal(t, []int64{300, 600, 1100, 2100, 4100, 8200}, signals)
}

func TestAnEventThatEntersOrLeavesTheInboxEndsAllAnswers(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*visit){
		"it is parked":   func(v *visit) { v.Stored(&v.d, &delivery.Settler{}, inbox.Disposition{State: inbox.StateParked}) },
		"it is replayed": func(v *visit) { v.takeMemo(true) },
	} {
		var consumer Subscription
		next := transport.Waiting{ID: "next"}
		validAnswer(&consumer.lookahead, next)
		change(newVisit(&consumer, event.New("x", nil), link{}))
		known, _ := consumer.lookahead.use(0, next)
		require.False(t, known, name)
	}
}
