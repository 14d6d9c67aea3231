package bench

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/cmd/app/internal/broker"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/tools/child"
	"github.com/millrace-go/millrace/internal/tools/measure"
	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/outbox"
)

const (
	keptEach = 100 // events of a round that have to stay, of each kind

	// roundAge is how far the clock moves between writing and cleaning. It exceeds the 14 days of retention.
	roundAge = 15 * 24 * time.Hour
	// liveSettle is the warm-up time before the baseline.
	liveSettle = 3 * time.Second
	// cleanPatience is the longest wait for a deletion. A cleaner reads the whole inbox before it deletes the first event.
	cleanPatience = 10 * time.Minute
	// vacuumPatience is how long to wait for autovacuum, which starts once a minute.
	vacuumPatience = 3 * time.Minute
)

var (
	//go:embed sql/retain_left.sql
	retainLeftSQL string
	//go:embed sql/retain_wrong.sql
	retainWrongSQL string
	//go:embed sql/sizes.sql
	sizesSQL string
)

// retainRound is one round of filling and cleaning.
type retainRound struct {
	*stage

	n     int
	topic string
	first int // number of its first event
	did   RetainedRound
	wrong int // rows that should be there
}

// run runs the round and returns the first event number of the next round.
func (r *retainRound) run(ctx context.Context) (next int, err error) {
	if err := r.setClock(ctx, -time.Duration(r.Config.Rounds-r.n)*roundAge); err != nil {
		return 0, err
	}
	if err := r.past(ctx); err != nil {
		return 0, err
	}
	if err := r.setClock(ctx, -time.Duration(r.Config.Rounds-r.n-1)*roundAge); err != nil {
		return 0, err
	}
	if r.did.Filled, err = r.sizes(ctx); err != nil {
		return 0, err
	}
	p, err := newProjector(ctx, r.stage, r.topic)
	if err != nil {
		return 0, err
	}
	w, err := newWriting(r.stage, r.topic)
	if err != nil {
		return 0, err
	}
	w.first = r.first + r.Events
	_, err = r.withRelay(func(*child.Process) error {
		return p.during(ctx, func(ctx context.Context) error {
			if err := r.live(ctx, w, p); err != nil {
				return err
			}
			if next, err = w.level(ctx); err != nil {
				return err
			}
			return p.await(ctx, w.total()+keptEach)
		})
	})
	if err != nil {
		return 0, err
	}
	if err := r.look(ctx, p, w.first, next); err != nil {
		return 0, err
	}
	return next, r.awaitVacuum(ctx)
}

// setClock moves the clock of the database.
func (r *retainRound) setClock(ctx context.Context, by time.Duration) error {
	_, err := r.db.ExecContext(ctx, fmt.Sprintf("create or replace function millrace.clock() returns timestamptz language sql volatile as "+
		"'select clock_timestamp() + interval ''%d seconds'''", int(by.Seconds())))
	return err
}

// past writes, relays, consumes and proves the old events.
func (r *retainRound) past(ctx context.Context) error {
	client, err := broker.NewClient(r.Brokers)
	if err != nil {
		return err
	}
	defer client.Close()
	records, err := measure.Appended(ctx, client, r.topic)
	if err != nil {
		return err
	}
	var receipts int
	err = r.db.QueryRowContext(ctx, "select coalesce(sum(cardinality(positions)), 0) from millrace.outbox_receipt_batch").Scan(&receipts)
	if err != nil {
		return fmt.Errorf("count receipts: %w", err)
	}
	if err := r.fill(ctx, r.topic, r.first, fillers); err != nil {
		return err
	}
	if err := r.keep(ctx, "unread"); err != nil {
		return err
	}
	if err := r.keep(ctx, "scheduled", event.DeliverAt(time.Now().AddDate(10, 0, 0))); err != nil {
		return err
	}
	_, err = r.withRelay(func(relay *child.Process) error {
		return r.awaitRelayed(ctx, relay, r.topic, int(records)+r.Events+keptEach, receipts+r.Events+keptEach)
	})
	if err != nil {
		return err
	}
	if _, err := r.caughtUp(ctx, r.topic); err != nil {
		return err
	}
	if err := r.prove(ctx); err != nil {
		return err
	}
	return r.keep(ctx, "unproven")
}

// keep writes events that retention must keep. Their ids include the reason, why.
func (r *retainRound) keep(ctx context.Context, why string, attributes ...event.Attribute) error {
	publisher, err := outbox.NewContextPublisher(outbox.PublisherConfig{}, nil)
	if err != nil {
		return err
	}
	return readCommitted.IndependentTx(ctx, r.db, func(ctx context.Context, _ *sql.Tx) error {
		messages := make([]*message.Message, keptEach)
		for i := range messages {
			id := event.WithID(r.keptID(why) + strconv.Itoa(i))
			messages[i] = event.New("order.kept", []byte("{}"), append([]event.Attribute{id}, attributes...)...)
			messages[i].SetContext(ctx)
		}
		return publisher.Publish(r.topic, messages...)
	})
}

func (r *retainRound) keptID(why string) string { return fmt.Sprintf("kept-%s-%d-", why, r.n) }

func (r *retainRound) prove(ctx context.Context) error {
	l, err := ledger.New(r.db, ledger.Config{Connection: r.Brokers, OnProgress: func(p ledger.Progress) {
		r.Progress("proved, "+p.Pass, int(p.Done), int(max(p.Done, p.Total)))
	}}, nil)
	if err != nil {
		return err
	}
	report, err := l.Run(ctx)
	if err == nil && !report.Balanced {
		err = fmt.Errorf("the reconciliation does not balance: %d findings, the first: %+v", report.AnomaliesTotal, report.Anomalies[:min(1, len(report.Anomalies))])
	}
	return err
}

// live runs the handlers first alone and then together with cleaners, until nothing is left to delete.
func (r *retainRound) live(ctx context.Context, w *writing, p *projector) error {
	var over atomic.Bool
	all, ctx := errgroup.WithContext(ctx)
	all.Go(func() error {
		for !over.Load() {
			if _, err := w.run(ctx, r.Rate, time.Second); err != nil {
				return err
			}
		}
		return nil
	})
	all.Go(func() error {
		defer over.Store(true)
		r.Progress("handlers alone", 0, 1)
		if err := backoff.Sleep(ctx, liveSettle); err != nil {
			return err
		}
		p.take()
		if err := backoff.Sleep(ctx, r.Baseline); err != nil {
			return err
		}
		r.did.baseline = p.take()
		began, postgresUsed := time.Now(), r.meterPostgres()
		used, err := r.with("retention", Cleaners, []string{"MILLRACE_RETENTION_INTERVAL=1s"}, func(cleaner *child.Process) error {
			return r.awaitCleaned(ctx, cleaner, p)
		})
		if err != nil {
			return err
		}
		r.did.latencies, r.did.PostgresSeconds = p.take(), postgresUsed()
		r.did.Seconds, r.did.Handled, r.did.CPUSeconds = time.Since(began).Seconds(), len(r.did.latencies), used.cpu.Seconds()
		r.did.BaselineP99, r.did.P99 = percentile(r.did.baseline, 99), percentile(r.did.latencies, 99)
		if used.rssTold {
			r.did.RSSMiB = new(used.rssMiB)
		}
		return nil
	})
	return all.Wait()
}

func (r *retainRound) awaitCleaned(ctx context.Context, cleaner *child.Process, p *projector) error {
	var before int64 = -1
	moved := time.Now()
	return cleaner.Wait(ctx, func(ctx context.Context) (bool, error) {
		if err := backoff.Sleep(ctx, time.Second); err != nil {
			return false, err
		}
		var left bool
		var deleted int64
		if err := r.db.QueryRowContext(ctx, retainLeftSQL, p.group(), r.topic).Scan(&left, &deleted); err != nil {
			return false, fmt.Errorf("what is left: %w", err)
		}
		r.Progress("deleted", int(deleted), max(int(deleted), 2*r.Events*(r.n+1)))
		if deleted != before {
			before, moved = deleted, time.Now()
		}
		if left && time.Since(moved) > cleanPatience {
			return false, errors.New("old rows are left and no longer go")
		}
		return !left, nil
	})
}

// look counts the rows that were deleted wrongly.
func (r *retainRound) look(ctx context.Context, p *projector, first, next int) error {
	var kept, live, handled int
	err := r.db.QueryRowContext(ctx, retainWrongSQL, eventID(first), eventID(next), p.group(), r.keptID("unproven")).Scan(&kept, &live, &handled)
	if err != nil {
		return fmt.Errorf("count what is kept: %w", err)
	}
	r.wrong = keptEach*(2*(r.n+1)+1) - kept + 2*(next-first) - live - handled // the unproven ones of earlier rounds are proven now
	return nil
}

// awaitVacuum waits until autovacuum has run, and then measures the sizes.
func (r *retainRound) awaitVacuum(ctx context.Context) (err error) {
	for began := time.Now(); ; {
		if r.did.Cleaned, err = r.sizes(ctx); err != nil {
			return err
		}
		dead := false
		for _, size := range r.did.Cleaned {
			dead = dead || size.dead
		}
		if !dead || time.Since(began) > vacuumPatience {
			return nil
		}
		r.Progress("waiting for autovacuum", int(time.Since(began).Seconds()), int(vacuumPatience.Seconds()))
		if err := backoff.Sleep(ctx, time.Second); err != nil {
			return err
		}
	}
}

func (r *retainRound) sizes(ctx context.Context) (all []TableSize, err error) {
	all, err = postgres.Collect(ctx, r.db, func(s *TableSize) []any { return []any{&s.Table, &s.Bytes, &s.IndexSize, &s.dead} }, sizesSQL)
	if err != nil {
		return nil, fmt.Errorf("sizes: %w", err)
	}
	return all, nil
}
