package retention

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/retentionrule"
)

const (
	// pacePeriod spans several reconciliations, because proving and deleting advance in bursts.
	pacePeriod = 6 * time.Hour
	// paceInterval is how often a long pass measures the pace.
	paceInterval = time.Minute
)

var (
	//go:embed sql/pace.sql
	paceSQL string
	//go:embed sql/pace_note.sql
	paceNoteSQL string
	//go:embed sql/pace_read.sql
	paceReadSQL string
)

// Pace compares how fast events are written, proven by reconciliations and deleted, by all processes together. Tables stay the same
// size only if all three keep the same rate.
type Pace struct {
	// Written, Proven and Deleted are events a second, over about the last six hours. Written and Proven count positions, so they
	// include events that were rolled back. All three are zero until a cleaner has run.
	Written, Proven, Deleted float64
	// Unproven is how long an event has been waiting for a reconciliation. It is zero with OtherBroker.
	Unproven time.Duration
	// Overdue is how far the oldest events are past their age. Parked events and a few kept events do not count.
	Overdue time.Duration
}

// Pace reads the current pace. It takes no lease and writes nothing. Overdue uses the longest age among the cleaners that have
// recorded their settings, or Config.Outbox if there is none.
func (c *Cleaner) Pace(ctx context.Context) (Pace, error) {
	pace, err := c.readPace(ctx)
	if err != nil {
		return Pace{}, fmt.Errorf("retention: %w", err)
	}
	return pace, nil
}

func (c *Cleaner) readPace(ctx context.Context) (pace Pace, err error) {
	var unproven, oldest float64
	reading := retentionrule.UntimedTx
	reading.ReadOnly = true // so that the console and top also work on a standby
	err = reading.Run(ctx, c.db, func(tx *sql.Tx) error {
		return postgres.QueryRow(ctx, tx, c.query(paceSQL+paceReadSQL), pacePeriod.Milliseconds()).
			Scan(&pace.Written, &pace.Proven, &pace.Deleted, &unproven, &oldest)
	})
	if err != nil {
		return Pace{}, fmt.Errorf("pace: %w", err)
	}
	all, err := c.cleaners(ctx)
	if err != nil {
		return Pace{}, err
	}
	var age time.Duration
	otherBroker := c.config.OtherBroker
	for _, one := range all {
		age, otherBroker = max(age, duration(one.Outbox)), otherBroker || one.OtherBroker
	}
	age = cmp.Or(age, c.config.Outbox)
	pace.Overdue = max(seconds(oldest)-age, 0)
	if !otherBroker {
		pace.Unproven = seconds(unproven)
	}
	return pace, nil
}

// seconds converts an age, which is infinite for an event that was imported with such a time.
func seconds(s float64) time.Duration {
	return duration(int64(min(s, Forever.Seconds()) * 1000))
}

// measure stores the progress since the last measurement, and puts the pace into the Stats.
func (p *pass) measure(ctx context.Context) error {
	deleted := p.result.Deleted["outbox"]
	err := retentionrule.UntimedTx.Run(ctx, p.db, func(tx *sql.Tx) error {
		_, err := postgres.Exec(ctx, tx, p.query(paceSQL+paceNoteSQL), pacePeriod.Milliseconds(), deleted-p.reported)
		return err
	})
	if err != nil {
		return fmt.Errorf("pace: %w", err)
	}
	p.measured, p.reported = time.Now(), deleted
	pace, err := p.readPace(ctx)
	if err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stats.Pace = pace
	return nil
}
