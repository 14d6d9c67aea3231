package bench

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/cmd/app/internal/broker"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/child"
	"github.com/millrace-go/millrace/internal/tools/measure"
	"github.com/millrace-go/millrace/internal/tools/recording"
)

const (
	// alone is how long the writers run without a relay, to find their highest rate.
	alone = 5 * time.Second
	// headroom is the share of that rate that they write with a relay, which also needs processor time.
	headroom = 0.8
	// sampleInterval is how often the backlog is looked at.
	sampleInterval = 500 * time.Millisecond
)

// Backlog is how a relay kept up with writers.
type Backlog struct {
	AskedPerSecond   float64 // the target rate of the writers
	WrittenPerSecond float64 // the rate that they reached
	Max, Final       int     // events committed and not on the topic: at most, and when the writers stopped
	Flat             bool    // it did not grow
}

// Sustained measures a relay while events are written at Rate. If Rate is 0, it uses 80 percent of the rate that the writers
// reach alone. The throughput counts the events written during the run.
func Sustained(ctx context.Context, config Config) (f Figures, backlog Backlog, err error) {
	err = on(ctx, config, manyAggregates, []string{"warm", "raw", "relay", "latency"}, func(b *stage) error {
		limit, err := b.rawLimit(ctx)
		if err != nil {
			return err
		}
		w, err := newWriting(b, b.topic("relay"))
		if err != nil {
			return err
		}
		if f, backlog, err = b.keepUp(ctx, w); err != nil {
			return err
		}
		f.LimitPerSecond = new(limit)
		return b.rest(ctx, w.next(), &f)
	})
	return f, backlog, err
}

// writersAlone measures the writers' events per second without a relay, in a separate database.
func writersAlone(ctx context.Context, config Config) (reached float64, err error) {
	err = on(ctx, config, manyAggregates, nil, func(b *stage) error {
		w, err := newWriting(b, "orders")
		if err != nil {
			return err
		}
		b.Progress("writers alone", 0, 1)
		reached, err = w.run(ctx, 0, alone)
		return err
	})
	return reached, err
}

func (b *stage) keepUp(ctx context.Context, w *writing) (f Figures, backlog Backlog, err error) {
	backlog.AskedPerSecond = b.Rate
	if b.Rate == 0 {
		reached, err := writersAlone(ctx, b.Config)
		if err != nil {
			return Figures{}, Backlog{}, err
		}
		backlog.AskedPerSecond = headroom * reached
	}
	used, err := b.withRelay(func(relay *child.Process) error {
		// The first event shows that the relay is at work.
		if err := w.one(ctx, 0); err != nil {
			return err
		}
		if err := b.awaitRelayed(ctx, relay, w.topic, w.total(), w.total()); err != nil {
			return err
		}
		if err := b.watch(ctx, relay, w, &backlog); err != nil {
			return err
		}
		return b.awaitRelayed(ctx, relay, w.topic, w.total(), w.total())
	})
	if err != nil {
		return Figures{}, Backlog{}, err
	}
	f.used(used)
	var m measure.Meter
	t := newTally(b.load, w.total())
	err = recording.ScanTopic(ctx, broker.Options(b.Brokers), w.topic, func(r *kgo.Record) {
		t.add(r)
		if n, ok := number(broker.Header(r, event.IDKey)); ok && n != nthOf(0, 0) {
			m.Add(r.Timestamp)
		}
	})
	f.Events = w.total()
	f.Seconds, f.EventsPerSecond = m.Rate()
	f.counted(t)
	return f, backlog, err
}

// watch runs the writers and samples the backlog.
func (b *stage) watch(ctx context.Context, relay *child.Process, w *writing, backlog *Backlog) error {
	client, err := broker.NewClient(b.Brokers)
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, stop := context.WithCancel(ctx)
	ended := make(chan struct{})
	defer func() { stop(); <-ended }()
	var writeErr error
	go func() {
		defer close(ended)
		backlog.WrittenPerSecond, writeErr = w.run(ctx, backlog.AskedPerSecond, b.Sustained)
	}()
	began := time.Now()
	var samples []sample
	err = relay.Wait(ctx, func(ctx context.Context) (bool, error) {
		over := false
		select {
		case <-ended:
			over = true
		case <-time.After(sampleInterval):
		}
		committed := w.total() // first: what is committed between the two may be relayed, too
		records, err := measure.Appended(ctx, client, w.topic)
		if err != nil {
			return false, err
		}
		samples = append(samples, sample{time.Since(began).Seconds(), float64(max(0, committed-int(records)))})
		b.Progress("seconds", int(time.Since(began).Seconds()), int(b.Sustained.Seconds()))
		return over, nil
	})
	if err != nil {
		return err
	}
	for _, s := range samples {
		backlog.Max = max(backlog.Max, int(s.events))
	}
	backlog.Final = int(samples[len(samples)-1].events)
	backlog.Flat = flat(samples, backlog.WrittenPerSecond)
	return writeErr
}

// sample is a number of events at a time.
type sample struct{ seconds, events float64 }

// flat reports whether the backlog grew by at most 1 percent of the written events, or by one second of writes in a short run. It
// ignores the first fifth of the samples. It fits a straight line, so that one slow moment does not decide.
func flat(samples []sample, writtenPerSecond float64) bool {
	samples = samples[len(samples)/5:]
	took := samples[len(samples)-1].seconds - samples[0].seconds
	return slope(samples)*took <= writtenPerSecond*max(0.01*took, 1)
}

// slope returns the events a second of the straight line that fits the samples best.
func slope(samples []sample) float64 {
	var x, y float64
	for _, s := range samples {
		x += s.seconds / float64(len(samples))
		y += s.events / float64(len(samples))
	}
	var xx, xy float64
	for _, s := range samples {
		xx += (s.seconds - x) * (s.seconds - x)
		xy += (s.seconds - x) * (s.events - y)
	}
	if xx == 0 {
		return 0
	}
	return xy / xx
}
