package main

import (
	"cmp"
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

const (
	maxRate       = 10_000
	maxEventBytes = 100_000
	notMeasured   = "-"
)

// queueContender is a way from a business transaction to a handler.
type queueContender struct {
	name, settings string
	ordered        bool // it promises the order of an aggregate's events
	kafka          bool
	peers          []string // its figures are divided by theirs
	open           openQueue
	actsOn         int // its handler inserts a row for one event in so many; 0 means 1
	scale          int // its backlog has so many times --events; 0 means 1
}

// queueContenders are those that run by default.
func queueContenders() []queueContender {
	const brisk = 20 * time.Millisecond
	return []queueContender{
		{name: nameMillrace, settings: "pipeline.Open on PostgreSQL alone, no other setting", ordered: true, open: millraceQueue{}.open},
		{name: nameBatch, settings: "the same with Batch: 60", ordered: true, open: millraceQueue{batch: 60}.open},
		{name: "millrace-loop", settings: "OnSlice instead, with one INSERT for each event", ordered: true, open: millraceQueue{loop: true}.open},
		{name: "millrace-slices", settings: "OnSlice, with one INSERT for a slice", ordered: true, open: millraceQueue{slices: true}.open},
		{name: "millrace-kafka", settings: "pipeline.Open on Kafka, no other setting", ordered: true, kafka: true, open: millraceQueue{kafka: true}.open},
		{name: nameSQL, settings: "batches of 1,000, a poll every 10 ms, the insert in the subscriber's transaction", ordered: true, open: openWatermillSQL},
		{name: "river", settings: "100 workers, JobCompleteTx", open: riverQueue{workers: 100}.open},
		{name: "river-tuned", settings: "2,000 workers, a FetchCooldown of 20 ms, JobCompleteTx", open: riverQueue{workers: 2000, cooldown: brisk}.open},
		{name: "river-idempotent", settings: "the same with a unique key instead of JobCompleteTx", open: riverQueue{workers: 2000, cooldown: brisk, idempotent: true}.open},
	}
}

func allQueueContenders() []queueContender {
	all := append(queueContenders(), kafkaContenders()...)
	for _, c := range queueContenders() {
		if c.name == nameMillrace || c.kafka {
			c.name, c.settings, c.peers = c.name+manyShards, c.settings+"; 64 shards", []string{c.name}
			all = append(all, c)
		}
	}
	return all
}

func namesOf(contenders []queueContender) (names []string) {
	for _, c := range contenders {
		names = append(names, c.name)
	}
	return names
}

// queueOptions are the flags of "queues".
type queueOptions struct {
	options

	duration    time.Duration // of the steady flow
	rate        int           // of the steady flow
	lone        int
	eventBytes  int // 0 means payloadBytes
	backlogOnly bool
	warmUp      bool // the rate leaves out the backlog's first fifth
	rtt, commit time.Duration

	// Only "publish", "chain" and "end-to-end" have these fields.
	trial pubSubTrial
	open  func(*queueTurn, context.Context) (pubSub, error)
	peer  string // see pubSubResults.Peer
}

func parseQueues(args []string) (queueOptions, error) {
	o := queueOptions{options: defaults()}
	o.events, o.contenders = 20_000, namesOf(queueContenders())
	flags := flag.NewFlagSet("bench queues", flag.ContinueOnError)
	flags.DurationVar(&o.duration, "duration", 6*time.Second, "how long the steady flow lasts")
	flags.IntVar(&o.rate, "rate", 200, "events a second of the steady flow")
	flags.BoolVar(&o.backlogOnly, "backlog-only", false, "measure neither the steady flow nor lone events")
	flags.IntVar(&o.lone, "lone-events", 15, "events that are written one by one, for their latency")
	flags.IntVar(&o.keys, "keys", aggregates, "keys of the backlog")
	flags.IntVar(&o.eventBytes, "payload-bytes", payloadBytes, "about the size of an event's JSON")
	o.defineDistance(flags)
	err := o.parse(flags, args, namesOf(allQueueContenders()))
	switch {
	case err != nil:
	case o.rate < 1 || o.rate > maxRate:
		err = fmt.Errorf("rate: %d is not between 1 and %d", o.rate, maxRate)
	case o.eventBytes < bytesBesideNote || o.eventBytes > maxEventBytes:
		err = fmt.Errorf("payload-bytes: %d is not between %d and %d", o.eventBytes, bytesBesideNote, maxEventBytes)
	case o.duration < o.flowInterval() || o.lone < 1:
		err = fmt.Errorf("duration, lone-events: at least %s and 1", o.flowInterval())
	default:
		err = o.validateDistance()
	}
	return o, err
}

func (o *queueOptions) defineDistance(flags *flag.FlagSet) {
	flags.DurationVar(&o.rtt, "rtt", 0, "added to each round trip to PostgreSQL, and in publish, chain and end-to-end to Kafka, such as 1ms")
	flags.DurationVar(&o.commit, "commit", 0, "added to each commit, such as 3ms")
}

func (o queueOptions) validateDistance() error {
	switch {
	case o.rtt < 0:
		return fmt.Errorf("rtt: %s is negative", o.rtt)
	case o.commit < 0 || o.commit > maxCommit:
		return fmt.Errorf("commit: %s is not between 0 and %s", o.commit, maxCommit)
	}
	return nil
}

func (o queueOptions) payload() int { return cmp.Or(o.eventBytes, payloadBytes) }

func (o queueOptions) flowInterval() time.Duration { return time.Second / time.Duration(o.rate) }

// queueResults is the whole comparison of queues.
type queueResults struct {
	Postgres    string        `json:"postgres"`
	Kafka       string        `json:"kafka"`
	Events      int           `json:"events"`
	Keys        int           `json:"keys"`
	Payload     int           `json:"payload_bytes"`
	RTTMS       float64       `json:"rtt_ms"`
	CommitMS    float64       `json:"commit_ms"`
	Rate        int           `json:"flow_per_second"`
	BacklogOnly bool          `json:"backlog_only"` // the figures of CPU and latency are 0 then
	Results     []queueResult `json:"results"`
	Ratios      []queueRatio  `json:"ratios"`
}

type queueResult struct {
	Contender string         `json:"contender"`
	Settings  string         `json:"settings"`
	Ordered   bool           `json:"ordered"`
	Runs      []queueFigures `json:"runs"`
}

// compareQueues runs the contenders in rotation. Each run begins with the business transactions alone.
func compareQueues(ctx context.Context, o queueOptions, say func(format string, args ...any)) (queueResults, error) {
	r := queueResults{
		Events: o.events, Keys: o.keys, RTTMS: o.rtt.Seconds() * 1000, CommitMS: o.commit.Seconds() * 1000, Rate: o.rate, BacklogOnly: o.backlogOnly,
		Payload: o.payload(),
	}
	contenders := slices.DeleteFunc(append(allQueueContenders(), orderedContenders()...), func(c queueContender) bool {
		return !slices.Contains(o.contenders, c.name)
	})
	for _, c := range contenders {
		if c.scale > 1 {
			c.settings += fmt.Sprintf("; a backlog of %d events", c.scale*o.events)
		}
		r.Results = append(r.Results, queueResult{Contender: c.name, Settings: c.settings, Ordered: c.ordered})
	}
	o.embedded = o.embedded || !slices.ContainsFunc(contenders, func(c queueContender) bool { return c.kafka }) // nobody needs Java then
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
				f.PostgresCPU = f.TotalPostgresCPU - bare
				say("run %d of %d: %s: %.0f events/s, %.0f µs, %.1f ms", run, o.runs, contenders[i].name, f.EventsPerSecond, f.PostgresCPU, f.LatencyMS)
				r.Results[i].Runs = append(r.Results[i].Runs, f)
			}
		}
		r.relate(contenders)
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
	rows := []string{"contender\tbacklog, events/s\tadded CPU of PostgreSQL, µs\ttotal CPU, µs\tlone event, ms\tlost\tduplicated\tout of order"}
	notes := []string{
		"", fmt.Sprintf("Medians and ranges of the runs, with a backlog of %d events. %s; %s", r.Events, r.Postgres, r.Kafka),
		fmt.Sprintf("Keys of the backlog: %d. Added to a round trip: %g ms, and to a commit: %g ms.", r.Keys, r.RTTMS, r.CommitMS),
		fmt.Sprintf("An event has about %d bytes.", r.Payload),
	}
	for _, one := range r.Results {
		lost, duplicated, reordered := one.faults()
		flowing := func(figure func(queueFigures) float64, verb string) string {
			if r.BacklogOnly {
				return notMeasured
			}
			return spread(each(one.Runs, figure), verb)
		}
		rows = append(rows, fmt.Sprintf("%s\t%s\t%s\t%s\t%s\t%d\t%d\t%d", one.Contender,
			spread(each(one.Runs, queueFigures.rate), "%.0f"),
			flowing(queueFigures.addedCPU, "%.0f"), flowing(queueFigures.totalCPU, "%.0f"), flowing(queueFigures.latency, "%.1f"),
			lost, duplicated, reordered))
		notes = append(notes, one.Contender+": "+one.Settings)
	}
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	_, err := fmt.Fprintln(table, strings.Join(slices.Concat(rows, r.ratioRows(), notes), "\n"))
	return errors.Join(err, table.Flush())
}
