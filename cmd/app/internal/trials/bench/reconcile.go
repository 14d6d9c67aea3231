package bench

import (
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/cmd/app/internal/broker"
	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/internal/tools/child"
	"github.com/millrace-go/millrace/internal/tools/recording"
	"github.com/millrace-go/millrace/ledger"
)

const (
	// versionsEach is how many events an aggregate has, where there are enough of them.
	versionsEach = 10

	operationSQL = "create table operation (id bigint primary key, aggregate_id text not null, version bigint not null, " +
		"committed_at timestamptz not null default clock_timestamp())"
	operationsQuery = "select id, 'order' as aggregate_type, aggregate_id, version, committed_at, null as failure from operation"
	projectionQuery = "select id, version from projection"
)

//go:embed sql/caught_up.sql
var caughtUpSQL string

// Reconciliation holds the results and the cost of a reconciliation.
type Reconciliation struct {
	Figures // Events are the operations there were before it, Seconds from its begin to its end

	Operations, Sum int64
	Balanced        bool
	Findings        int64
	Meanwhile       int      // events that were written while it ran
	PostgresSeconds *float64 // of processor time, also for those events; nil if unknown
}

// Reconcile measures a reconciling process over config.Events operations. Each has an event, a receipt, a record, an inbox row
// and a projection. Writers, a relay and a consumer continue at Rate during the run.
//
// The events pass through the publisher and a relay. The operations and the consumer's rows are inserted in bulk.
func Reconcile(ctx context.Context, config Config) (r Reconciliation, err error) {
	aggregates := max(config.Events/versionsEach/manyAggregates, 1) * manyAggregates
	config.Events = (config.Events + aggregates - 1) / aggregates * aggregates // whole versions
	err = on(ctx, config, aggregates, []string{"reconcile"}, func(b *stage) error {
		for _, statement := range []string{operationSQL, projectionSQL} {
			if _, err := b.db.ExecContext(ctx, statement); err != nil {
				return fmt.Errorf("make tables: %w", err)
			}
		}
		topic := b.topic("reconcile")
		if err := b.operate(ctx, topic); err != nil {
			return err
		}
		w, err := newWriting(b, topic)
		if err != nil {
			return err
		}
		w.first = b.Events
		b.change = b.operation
		_, err = b.withRelay(func(relay *child.Process) error {
			if err := b.awaitRelayed(ctx, relay, topic, b.Events, b.Events); err != nil {
				return err
			}
			p, err := b.caughtUp(ctx, topic)
			if err != nil {
				return err
			}
			err = p.during(ctx, func(ctx context.Context) error { return b.reconcile(ctx, w, p, &r) })
			if err != nil {
				return err
			}
			all := b.Events + w.total()
			return b.awaitRelayed(ctx, relay, topic, all, all)
		})
		if err != nil {
			return err
		}
		t := newTally(b.load, b.Events+w.total())
		err = recording.ScanTopic(ctx, broker.Options(b.Brokers), topic, func(record *kgo.Record) { t.add(record) })
		r.counted(t)
		return err
	})
	return r, err
}

// operate writes the operations, and their events.
func (b *stage) operate(ctx context.Context, topic string) error {
	_, err := b.db.ExecContext(ctx, `insert into operation (id, aggregate_id, version)
		select n, 'order-' || lpad((n % $2::int)::text, greatest(4, length((n % $2::int)::text)), '0'), n / $2::int + 1
		  from generate_series(0, $1::int - 1) n`, b.Events, b.load.aggregates)
	if err != nil {
		return fmt.Errorf("write operations: %w", err)
	}
	return b.fill(ctx, topic, 0, fillers)
}

// operation writes the business row of an event.
func (b *stage) operation(ctx context.Context, tx *sql.Tx, n int) error {
	_, err := tx.ExecContext(ctx, "insert into operation (id, aggregate_id, version) values ($1, $2, $3)", n, b.load.aggregate(n), b.load.version(n))
	return err
}

// caughtUp returns a consumer that has handled every event with a receipt.
func (b *stage) caughtUp(ctx context.Context, topic string) (*projector, error) {
	p, err := newProjector(ctx, b, topic)
	if err != nil {
		return nil, err
	}
	b.Progress("consumed", 0, 1)
	if _, err := b.db.ExecContext(ctx, caughtUpSQL, p.group(), topic); err != nil {
		return nil, fmt.Errorf("write rows of the inbox: %w", err)
	}
	_, err = b.db.ExecContext(ctx, "analyze millrace.outbox, millrace.outbox_receipt_batch, millrace.inbox, projection")
	return p, err
}

// reconcile keeps writing until a child process has completed a run.
func (b *stage) reconcile(ctx context.Context, w *writing, p *projector, r *Reconciliation) (err error) {
	plan, err := b.planFile(p)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.Remove(plan)) }()
	l, err := ledger.New(b.db, ledger.Config{}, nil)
	if err != nil {
		return err
	}
	var report ledger.Report
	postgresUsed := b.meterPostgres()
	used, err := b.with("reconcile", 1, []string{"MILLRACE_RECONCILE_PLAN_FILE=" + plan}, func(process *child.Process) error {
		began := time.Now()
		return process.Wait(ctx, func(ctx context.Context) (bool, error) {
			if _, err := w.run(ctx, b.Rate, time.Second); err != nil {
				return false, err
			}
			seconds := int(time.Since(began).Seconds())
			b.Progress("reconciling, seconds", seconds, seconds)
			report, err = l.Report(ctx, "")
			switch {
			case errors.Is(err, reconciliation.ErrNotFound):
				return false, nil
			case err == nil && report.State == reconciliation.RunFailed:
				err = errors.New(report.Error)
			}
			return report.State == reconciliation.RunDone, err
		})
	})
	if err != nil {
		return err
	}
	r.used(used)
	r.PostgresSeconds = postgresUsed()
	r.Events, r.Seconds, r.Meanwhile = b.Events, report.Seconds, w.total()
	r.EventsPerSecond = float64(report.Operations) / max(report.Seconds, time.Millisecond.Seconds())
	r.Operations, r.Sum, r.Balanced, r.Findings = report.Operations, report.Sum, report.Balanced, report.AnomaliesTotal
	return nil
}

// planFile writes the plan with the sources, targets and consumers to a temporary file.
func (b *stage) planFile(p *projector) (name string, err error) {
	type entries []map[string]any
	plan, err := json.Marshal(map[string]any{ // which is YAML, too
		"sources":   entries{{"name": "orders", "aggregate_types": []string{"order"}, "query": operationsQuery}},
		"targets":   entries{{"name": "projection", "consumer": p.group(), "aggregate_type": "order", "query": projectionQuery}},
		"consumers": entries{{"name": p.group(), "topics": []string{p.topic}}},
	})
	if err != nil {
		return "", err
	}
	file, err := os.CreateTemp("", "millrace-bench-plan-*.yaml")
	if err != nil {
		return "", err
	}
	_, err = file.Write(plan)
	if err = errors.Join(err, file.Close()); err != nil {
		return "", errors.Join(err, os.Remove(file.Name()))
	}
	return file.Name(), nil
}
