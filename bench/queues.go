package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
)

const nameThroughKafka = "millrace-kafka"

// queueContender is a way from a business transaction to a handler.
type queueContender struct {
	name, settings string
	ordered        bool // it promises the order of an aggregate's events
	open           openQueue
}

func queueContenders() []queueContender {
	const brisk = 20 * time.Millisecond
	return []queueContender{
		{nameMillrace, "pipeline.Open on PostgreSQL alone, no other setting", true, millraceQueue{}.open},
		{"millrace-batch", "the same with Batch: 60", true, millraceQueue{batch: 60}.open},
		{"millrace-loop", "OnSlice instead, with one INSERT for each event", true, millraceQueue{loop: true}.open},
		{"millrace-slices", "OnSlice, with one INSERT for a slice", true, millraceQueue{slices: true}.open},
		{nameThroughKafka, "pipeline.Open on Kafka, no other setting", true, millraceQueue{kafka: true}.open},
		{"watermill-sql", "batches of 1,000, a poll every 10 ms, the insert in the subscriber's transaction", true, openWatermillSQL},
		{"river", "100 workers, JobCompleteTx", false, riverQueue{workers: 100}.open},
		{"river-tuned", "2,000 workers, a FetchCooldown of 20 ms, JobCompleteTx", false, riverQueue{workers: 2000, cooldown: brisk}.open},
		{"river-idempotent", "the same with a unique key instead of JobCompleteTx", false, riverQueue{workers: 2000, cooldown: brisk, idempotent: true}.open},
	}
}

// queueOptions are the flags of "queues".
type queueOptions struct {
	options

	duration    time.Duration // of the steady flow
	lone        int
	rtt, commit time.Duration
}

func parseQueues(args []string) (queueOptions, error) {
	o := queueOptions{options: defaults()}
	o.events, o.contenders = 20_000, nil
	for _, c := range queueContenders() {
		o.contenders = append(o.contenders, c.name)
	}
	flags := flag.NewFlagSet("bench queues", flag.ContinueOnError)
	flags.DurationVar(&o.duration, "duration", 6*time.Second, "how long 200 events a second are written")
	flags.IntVar(&o.lone, "lone-events", 15, "events that are written one by one, for their latency")
	flags.IntVar(&o.keys, "keys", aggregates, "keys of the backlog")
	flags.DurationVar(&o.rtt, "rtt", 0, "added to each round trip to PostgreSQL, such as 1ms")
	flags.DurationVar(&o.commit, "commit", 0, "added to each commit, such as 3ms")
	err := o.parse(flags, args)
	switch {
	case err != nil:
	case o.duration < flowInterval || o.lone < 1:
		err = errors.New("duration, lone-events: at least 5ms and 1")
	case o.rtt < 0:
		err = fmt.Errorf("rtt: %s is negative", o.rtt)
	case o.commit < 0 || o.commit > maxCommit:
		err = fmt.Errorf("commit: %s is not between 0 and %s", o.commit, maxCommit)
	}
	return o, err
}

// queueResults is the whole comparison of queues.
type queueResults struct {
	Postgres string        `json:"postgres"`
	Kafka    string        `json:"kafka"`
	Events   int           `json:"events"`
	Keys     int           `json:"keys"`
	RTTMS    float64       `json:"rtt_ms"`
	CommitMS float64       `json:"commit_ms"`
	Results  []queueResult `json:"results"`
}

type queueResult struct {
	Contender string         `json:"contender"`
	Settings  string         `json:"settings"`
	Ordered   bool           `json:"ordered"`
	Runs      []queueFigures `json:"runs"`
}

// compareQueues runs the contenders in rotation. Each run begins with the business transactions alone.
func compareQueues(ctx context.Context, o queueOptions, say func(format string, args ...any)) (queueResults, error) {
	r := queueResults{Events: o.events, Keys: o.keys, RTTMS: o.rtt.Seconds() * 1000, CommitMS: o.commit.Seconds() * 1000}
	contenders := slices.DeleteFunc(queueContenders(), func(c queueContender) bool { return !slices.Contains(o.contenders, c.name) })
	for _, c := range contenders {
		r.Results = append(r.Results, queueResult{Contender: c.name, Settings: c.settings, Ordered: c.ordered})
	}
	o.embedded = o.embedded || !slices.Contains(o.contenders, nameThroughKafka) // nobody needs Java then
	s := &stage{options: o.options, say: say}
	err := s.serve(ctx, slowCommits(o.commit), func() error {
		r.Postgres, r.Kafka = s.postgres.Source(), s.kafka.Source()
		for run := 1; run <= o.runs; run++ {
			bare, err := s.costWithoutEvents(ctx, o, run)
			if err != nil {
				return fmt.Errorf("without events: %w", err)
			}
			for i := range contenders {
				i = (i + run - 1) % len(contenders)
				f, err := s.takeQueue(ctx, o, contenders[i], run)
				if err != nil {
					return fmt.Errorf("%s: %w", contenders[i].name, err)
				}
				f.PostgresCPU -= bare
				say("run %d of %d: %s: %.0f events/s, %.0f µs, %.1f ms", run, o.runs, contenders[i].name, f.EventsPerSecond, f.PostgresCPU, f.LatencyMS)
				r.Results[i].Runs = append(r.Results[i].Runs, f)
			}
		}
		return nil
	})
	return r, err
}

func (r queueResult) faults() (lost, duplicated, reordered int) {
	for _, f := range r.Runs {
		lost, duplicated, reordered = lost+f.Lost, duplicated+f.Duplicated, reordered+f.Reordered
	}
	return lost, duplicated, reordered
}

func (r queueResults) trouble() bool {
	return slices.ContainsFunc(r.Results, func(one queueResult) bool {
		lost, duplicated, reordered := one.faults()
		return lost > 0 || duplicated > 0 || one.Ordered && reordered > 0
	})
}

func (r queueResults) show(out io.Writer) error {
	rows := []string{"contender\tbacklog, events/s\tadded CPU of PostgreSQL, µs\tlone event, ms\tlost\tduplicated\tout of order"}
	notes := []string{
		"", fmt.Sprintf("Medians and ranges of the runs, with a backlog of %d events. %s; %s", r.Events, r.Postgres, r.Kafka),
		fmt.Sprintf("Keys of the backlog: %d. Added to a round trip: %g ms, and to a commit: %g ms.", r.Keys, r.RTTMS, r.CommitMS),
	}
	for _, one := range r.Results {
		lost, duplicated, reordered := one.faults()
		rows = append(rows, fmt.Sprintf("%s\t%s\t%s\t%s\t%d\t%d\t%d", one.Contender,
			spread(each(one.Runs, func(f queueFigures) float64 { return f.EventsPerSecond }), "%.0f"),
			spread(each(one.Runs, func(f queueFigures) float64 { return f.PostgresCPU }), "%.0f"),
			spread(each(one.Runs, func(f queueFigures) float64 { return f.LatencyMS }), "%.1f"),
			lost, duplicated, reordered))
		notes = append(notes, one.Contender+": "+one.Settings)
	}
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	_, err := fmt.Fprintln(table, strings.Join(append(rows, notes...), "\n"))
	return errors.Join(err, table.Flush())
}
