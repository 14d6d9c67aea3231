package bench

import (
	"context"
	_ "embed"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/cmd/app/internal/broker"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/tools/child"
	"github.com/millrace-go/millrace/internal/tools/measure"
)

//go:embed sql/steady_size.sql
var steadySizeSQL string

// throttle makes the writers wait for the stages behind them.
type throttle struct {
	handled []atomic.Int64 // by each consumer
	allowed atomic.Int64   // how many events may be written and not yet handled; 0 = any number
	overdue atomic.Bool    // proof or deletion is too far behind
}

// slowest returns how many events the slowest consumer has handled.
func (t *throttle) slowest() int64 {
	least := int64(math.MaxInt64)
	for n := range t.handled {
		least = min(least, t.handled[n].Load())
	}
	return least
}

func (t *throttle) closed(written int) bool {
	allowed := t.allowed.Load()
	return allowed > 0 && (t.overdue.Load() || int64(written)-t.slowest() >= allowed)
}

// commit writes one transaction, as soon as the throttle lets it.
func (t *trial) commit(ctx context.Context, c contestant, numbers []int) error {
	for t.throttle.closed(t.writers.total()) {
		if err := backoff.Sleep(ctx, 10*time.Millisecond); err != nil {
			return err
		}
	}
	attempts := 0
	return t.persist(ctx, func() error {
		attempts++
		return c.commit(ctx, numbers, attempts > 1)
	})
}

// observe samples all stages for the trial's duration. Without a fixed rate, it sets the throttle by what it sees.
func (t *trial) observe(ctx context.Context, agesSQL string) error {
	defer t.throttle.allowed.Store(0)
	client, err := broker.NewClient(t.Brokers)
	if err != nil {
		return err
	}
	defer client.Close()
	for began := time.Now(); ; {
		var now flow
		if err := t.persist(ctx, func() error { return t.sample(ctx, client, agesSQL, began, &now) }); err != nil {
			return fmt.Errorf("sample the backlog: %w", err)
		}
		now.allowed = allowance(t.samples, now)
		t.samples = append(t.samples, now)
		if t.Rate == 0 {
			t.throttle.allowed.Store(int64(now.allowed))
			t.throttle.overdue.Store(now.overdue(t.Window) != "")
		}
		t.Progress(t.workload+", "+t.system+": seconds", int(min(now.seconds, t.Duration.Seconds())), int(t.Duration.Seconds()))
		switch {
		case t.from.taken && now.seconds >= t.Duration.Seconds():
			return t.persist(ctx, func() error { return t.account(ctx, &t.to) })
		case !t.from.taken && now.seconds >= t.Duration.Seconds()/3:
			if err := t.persist(ctx, func() error { return t.account(ctx, &t.from) }); err != nil {
				return err
			}
		}
		if err := backoff.Sleep(ctx, sampleInterval); err != nil {
			return err
		}
	}
}

func (t *trial) sample(ctx context.Context, client *kgo.Client, agesSQL string, began time.Time, into *flow) error {
	if err := t.db.QueryRowContext(ctx, steadySizeSQL).Scan(&into.bytes, &into.inboxBytes); err != nil {
		return err
	}
	if into.upkeep = agesSQL != ""; into.upkeep {
		if err := t.db.QueryRowContext(ctx, agesSQL).Scan(&into.proofAge, &into.oldestAge); err != nil {
			return err
		}
	}
	records, err := measure.Appended(ctx, client, t.writers.topic)
	into.seconds = time.Since(began).Seconds()
	into.proofAge = min(into.proofAge, into.seconds)
	into.relayed, into.handled, into.written = float64(records), float64(t.throttle.slowest()), float64(t.writers.total())
	return err
}

// usage is what has been used up to a moment. A server's time is nil if it cannot be read.
type usage struct {
	taken           bool
	handled         int64
	wal             float64 // bytes, of the whole server
	own             time.Duration
	postgres, kafka *time.Duration
}

func (t *trial) account(ctx context.Context, into *usage) (err error) {
	if err := t.db.QueryRowContext(ctx, "select pg_current_wal_insert_lsn() - '0/0'").Scan(&into.wal); err != nil {
		return fmt.Errorf("position of the WAL: %w", err)
	}
	postgres, kafka := t.Servers()
	into.taken, into.handled, into.postgres, into.kafka = true, t.throttle.slowest(), child.FamilyCPU(postgres), child.FamilyCPU(kafka)
	into.own, err = child.OwnCPU()
	return err
}
