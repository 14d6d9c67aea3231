package bench

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/cmd/app/internal/broker"
	"github.com/millrace-go/millrace/internal/tools/recording"
)

// Cleaners is the number of cleaner processes. Only one of them has the lease at a time.
const Cleaners = 3

// Retained holds the figures of retention and its effect on handlers.
type Retained struct {
	Figures // Events are rows of all rounds, Seconds from the start of the cleaners until the last old row is gone, latencies those of handlers meanwhile

	BaselineP99     float64 // milliseconds; of handlers before
	Deadlocks       int64
	WronglyDeleted  int
	PostgresSeconds *float64 // of all rounds
	Rounds          []RetainedRound
}

// RetainedRound holds the figures of one round of filling and cleaning.
type RetainedRound struct {
	Seconds             float64
	BaselineP99, P99    float64 // milliseconds
	Handled             int     // while cleaners worked
	Filled, Cleaned     []TableSize
	CPUSeconds          float64  // of all cleaners
	PostgresSeconds     *float64 // of processor time, also for the events handled meanwhile; nil if unknown
	RSSMiB              *float64
	baseline, latencies []time.Duration
}

// TableSize is how large a table is.
type TableSize struct {
	Table            string
	Bytes, IndexSize int64
	dead             bool // more rows than autovacuum leaves
}

// Retain measures handlers while cleaners delete config.Events old events with their receipts and inbox rows.
//
// Each round sets the database clock back, writes and relays the events, inserts their inbox rows and reconciles them. It then
// sets the clock forward. Writers, a relay and a consumer run at Rate: first alone for Baseline, then with the cleaners. Each
// round includes events that must not be deleted.
func Retain(ctx context.Context, config Config) (r Retained, err error) {
	config.Events = (config.Events + manyAggregates - 1) / manyAggregates * manyAggregates // whole versions
	err = on(ctx, config, manyAggregates, []string{"retention"}, func(b *stage) error {
		for _, statement := range []string{projectionSQL, "alter table millrace.outbox alter created_at set default millrace.clock()"} {
			if _, err := b.db.ExecContext(ctx, statement); err != nil {
				return fmt.Errorf("make tables: %w", err)
			}
		}
		next := 0
		for n := range b.Rounds {
			round := retainRound{stage: b, n: n, topic: b.topic("retention"), first: next}
			if next, err = round.run(ctx); err != nil {
				return fmt.Errorf("round %d: %w", n+1, err)
			}
			r.add(round, b.Events)
		}
		r.sum()
		err := b.DB.QueryRowContext(ctx, "select deadlocks from pg_stat_database where datname = $1", b.name).Scan(&r.Deadlocks)
		if err != nil {
			return fmt.Errorf("deadlocks: %w", err)
		}
		t := newTally(b.load, next)
		err = recording.ScanTopic(ctx, broker.Options(b.Brokers), b.topic("retention"), func(record *kgo.Record) { t.add(record) })
		r.counted(t)
		return err
	})
	return r, err
}

func (r *Retained) add(round retainRound, rows int) {
	r.Rounds = append(r.Rounds, round.did)
	r.Events += rows
	r.WronglyDeleted += round.wrong
	if seconds := round.did.PostgresSeconds; seconds != nil {
		r.PostgresSeconds = cmp.Or(r.PostgresSeconds, new(0.0))
		*r.PostgresSeconds += *seconds
	}
}

// sum takes the rounds together.
func (r *Retained) sum() {
	var baseline, latencies []time.Duration
	cpu := 0.0
	for _, round := range r.Rounds {
		baseline, latencies = append(baseline, round.baseline...), append(latencies, round.latencies...)
		r.Seconds += round.Seconds
		cpu += round.CPUSeconds
		if round.RSSMiB != nil && (r.RSSMiB == nil || *r.RSSMiB < *round.RSSMiB) {
			r.RSSMiB = round.RSSMiB
		}
	}
	r.BaselineP99 = percentile(baseline, 99)
	r.waited(latencies)
	r.CPUSeconds = new(cpu)
	r.EventsPerSecond = float64(r.Events) / max(r.Seconds, time.Millisecond.Seconds())
}
