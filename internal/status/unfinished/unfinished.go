// Package unfinished counts the timers that have not fired, the series, and the calls whose outcome is unknown.
package unfinished

import (
	"context"
	_ "embed"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/series"
)

var (
	//go:embed sql/timers.sql
	timersSQL string
	//go:embed sql/series.sql
	seriesSQL string
)

const callsSQL = `select consumer, count(*) from (select consumer from {{schema}}.external_unknown limit 100000) u group by consumer order by consumer limit $1::integer`

// The states of a timer.
const (
	Waiting = "waiting" // its time has not come
	Overdue = "overdue" // no relay runs, or a transaction holds the timer or its aggregate
	Refused = "refused" // the outbox did not take its event
)

// patience is how long a timer may be overdue before a person should look.
const patience = time.Minute

// Timers has the number of timers in each state, and how long ago the oldest were due.
type Timers struct {
	Waiting, Overdue, Refused int64
	OverdueFor, RefusedFor    time.Duration
}

// Late reports whether a timer has been overdue for longer than a busy relay explains.
func (t Timers) Late() bool { return t.OverdueFor > patience }

// CountTimers counts up to most timers of each state, or with 0 all. A relay's privileges suffice.
func CountTimers(ctx context.Context, db postgres.Querier, schema string, most int) (t Timers, err error) {
	var overdue, refused float64
	err = postgres.QueryRow(ctx, db, postgres.Statement(timersSQL, schema), most).Scan(&t.Waiting, &t.Overdue, &t.Refused, &overdue, &refused)
	if err != nil {
		return Timers{}, fmt.Errorf("count timers: %w", err)
	}
	t.OverdueFor, t.RefusedFor = time.Duration(overdue*float64(time.Second)), time.Duration(refused*float64(time.Second))
	return t, nil
}

// Series has the number of series in each state, and how long ago the oldest missing tick was due.
type Series struct {
	Waiting, Overdue int64
	OverdueFor       time.Duration
}

// CountSeries counts all series. A relay's privileges suffice.
func CountSeries(ctx context.Context, db postgres.Querier, schema string) (t Series, err error) {
	var seconds int64
	err = postgres.QueryRow(ctx, db, postgres.Statement(seriesSQL, schema), series.Patience.Seconds()).Scan(&t.Waiting, &t.Overdue, &seconds)
	if err != nil {
		return Series{}, fmt.Errorf("count series: %w", err)
	}
	t.OverdueFor = time.Duration(seconds) * time.Second
	return t, nil
}

// Calls is the number of a consumer's unknown calls.
type Calls struct {
	Consumer string
	Calls    int64
}

// CountCalls returns the totals of up to limit consumers. A relay's privileges suffice.
func CountCalls(ctx context.Context, db postgres.Querier, schema string, limit int) ([]Calls, error) {
	totals, err := postgres.Collect(ctx, db, func(t *Calls) []any { return []any{&t.Consumer, &t.Calls} }, postgres.Statement(callsSQL, schema), limit)
	if err != nil {
		return nil, fmt.Errorf("count unknown calls: %w", err)
	}
	return totals, nil
}
