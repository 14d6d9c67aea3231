package bench

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/cmd/app/internal/broker"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/tools/child"
	"github.com/millrace-go/millrace/internal/tools/measure"
	"github.com/millrace-go/millrace/internal/tools/recording"
	"github.com/millrace-go/millrace/outbox"
)

const (
	restEvents = 50 // events for the latency part of another measurement
	restRate   = 10

	// settleEvents is the number of unmeasured events that warm up the relay and the consumer.
	settleEvents = 10
)

// Latency measures the time from commit to consumer under a light load. It also counts the queries of an idle relay.
func Latency(ctx context.Context, config Config) (f Figures, err error) {
	err = on(ctx, config, manyAggregates, []string{"latency"}, func(b *stage) error {
		f, err = b.quiet(ctx, 0, b.Events, b.Rate)
		return err
	})
	return f, err
}

// rest adds latency and idle figures to the figures of a busy relay. first is the number of the next event.
func (b *stage) rest(ctx context.Context, first int, f *Figures) error {
	quiet, err := b.quiet(ctx, first, restEvents, restRate)
	if err != nil {
		return err
	}
	f.P50Milliseconds, f.P99Milliseconds = quiet.P50Milliseconds, quiet.P99Milliseconds
	f.IdleQueriesPerSecond, f.DeadTuples = quiet.IdleQueriesPerSecond, quiet.DeadTuples
	f.also(quiet)
	return nil
}

// quiet measures a relay under light load and when idle. first is the number of its first event.
func (b *stage) quiet(ctx context.Context, first, events int, perSecond float64) (f Figures, err error) {
	used, err := b.withRelay(func(*child.Process) error {
		latencies, err := b.latencies(ctx, first, events, perSecond)
		if err != nil {
			return fmt.Errorf("latency: %w", err)
		}
		f.waited(latencies)
		idle, err := b.idleQueries(ctx)
		f.IdleQueriesPerSecond = new(idle)
		return err
	})
	if err != nil {
		return Figures{}, err
	}
	f.Events = events
	f.used(used)
	t := newTally(b.load, settleEvents+events)
	var m measure.Meter
	err = recording.ScanTopic(ctx, broker.Options(b.Brokers), b.topic("latency"), func(r *kgo.Record) {
		t.add(r)
		if n, ok := number(broker.Header(r, event.IDKey)); ok && n >= first+settleEvents {
			m.Add(r.Timestamp)
		}
	})
	if err != nil {
		return Figures{}, err
	}
	f.Seconds, f.EventsPerSecond = m.Rate()
	f.counted(t)
	f.DeadTuples, err = b.deadTuples(ctx)
	return f, err
}

// latencies commits events at a fixed rate, without waiting for earlier events. It returns each event's time to the consumer.
func (b *stage) latencies(ctx context.Context, first, events int, perSecond float64) ([]time.Duration, error) {
	client, err := broker.NewClient(b.Brokers, kgo.ConsumeTopics(b.topic("latency")), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	if err != nil {
		return nil, err
	}
	defer client.Close()
	publisher, err := outbox.NewContextPublisher(outbox.PublisherConfig{}, nil)
	if err != nil {
		return nil, err
	}
	total := settleEvents + events
	committed, arrived := make([]time.Time, total), make([]time.Time, total)
	both, ctx := errgroup.WithContext(ctx)
	warm := make(chan struct{})
	both.Go(func() error {
		start := time.Now()
		for n := range total {
			if n == settleEvents { // otherwise the relay's start would count as delay
				select {
				case <-warm:
					start = time.Now().Add(-time.Duration(settleEvents / perSecond * float64(time.Second)))
				case <-ctx.Done():
					return ctx.Err()
				}
			}
			due := start.Add(time.Duration(float64(n) / perSecond * float64(time.Second)))
			if err := backoff.Sleep(ctx, time.Until(due)); err != nil {
				return err
			}
			if committed[n], err = b.write(ctx, publisher, b.topic("latency"), first+n); err != nil {
				return err
			}
		}
		return nil
	})
	both.Go(func() error { return b.arrivals(ctx, client, first, arrived, sync.OnceFunc(func() { close(warm) })) })
	if err := both.Wait(); err != nil {
		return nil, err
	}
	all := make([]time.Duration, 0, events)
	for n := settleEvents; n < total; n++ {
		// An event can arrive before its COMMIT returns.
		all = append(all, max(0, arrived[n].Sub(committed[n])))
	}
	return all, nil
}

// write commits one event and returns the time at which the commit returned.
func (b *stage) write(ctx context.Context, publisher *outbox.ContextPublisher, topic string, n int) (time.Time, error) {
	err := readCommitted.IndependentTx(ctx, b.db, func(ctx context.Context, tx *sql.Tx) error {
		if err := b.business(ctx, tx, n); err != nil {
			return err
		}
		msg := b.load.event(n)
		msg.SetContext(ctx)
		return publisher.Publish(topic, msg)
	})
	return time.Now(), err
}

// arrivals waits for every event. It calls warm once those of the warm-up have arrived.
func (b *stage) arrivals(ctx context.Context, client *kgo.Client, first int, arrived []time.Time, warm func()) error {
	for left := len(arrived); left > 0; {
		poll, cancel := context.WithTimeout(ctx, patience)
		fetches := client.PollFetches(poll)
		cancel()
		now := time.Now()
		for _, failed := range fetches.Errors() {
			if errors.Is(failed.Err, context.DeadlineExceeded) && ctx.Err() == nil {
				return fmt.Errorf("no event came for %s, %d are missing", patience, left)
			}
			return failed.Err
		}
		fetches.EachRecord(func(r *kgo.Record) {
			n, ok := number(broker.Header(r, event.IDKey))
			if n -= first; ok && n >= 0 && n < len(arrived) && arrived[n].IsZero() {
				arrived[n] = now
				left--
			}
		})
		if len(arrived)-left >= settleEvents {
			warm()
		}
		b.Progress("at a pace", len(arrived)-left, len(arrived))
	}
	return nil
}

const (
	idleSettle = 12 * time.Second // until every backend has told the statistics what it did before
	idleWindow = 6 * time.Second
)

// idleQueries returns the transactions a second of an idle relay. It asks from another database, so its own queries do not count.
func (b *stage) idleQueries(ctx context.Context) (float64, error) {
	count := func() (n int64, at time.Time, err error) {
		err = b.DB.QueryRowContext(ctx, "select xact_commit + xact_rollback from pg_stat_database where datname = $1", b.name).Scan(&n)
		return n, time.Now(), err
	}
	b.db.SetMaxIdleConns(0) // what they did before is counted now
	b.Progress("idle", 0, 1)
	if err := backoff.Sleep(ctx, idleSettle); err != nil {
		return 0, err
	}
	before, from, err := count()
	if err != nil {
		return 0, err
	}
	if err := backoff.Sleep(ctx, idleWindow); err != nil {
		return 0, err
	}
	after, to, err := count()
	return float64(after-before) / to.Sub(from).Seconds(), err
}
