package main

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/internal/tools/measure"
	"github.com/millrace-go/millrace/internal/tools/service"
)

const (
	faultEvents, faultKeys = 100, 20

	nameDefaultTable = "watermill-default"
	nameQueueTable   = "watermill-queue"
	nameNoPoison     = "watermill-no-poison"
)

// faultContender is a service, and the remedies that its operator has. A nil remedy means that there is none, or that none is needed.
type faultContender struct {
	orderService

	settings                              string
	poisoned, oversize, restored, expired *remedy
}

func faultContenders() map[string]faultContender {
	watermill := func(s watermillService, settings string, expired *remedy) faultContender {
		return faultContender{
			orderService: s, settings: settings + ", and a table of handled ids", expired: expired,
			poisoned: &remedy{"send the poisoned events again", requeue},
			oversize: &remedy{"delete the large row", whileStopped(deleteLargeRow)},
			restored: &remedy{"reset the consumer group", whileStopped(resetGroup)},
		}
	}
	tuned := measure.Forwarder{Tuned: true}
	return map[string]faultContender{
		nameDefaultTable: watermill(watermillService{poison: true}, "the forwarder on the default table, Retry for 3 s, PoisonQueue",
			&remedy{"reset the forwarder's offset", whileStopped(resetForwarder)}),
		nameQueueTable: watermill(watermillService{relay: tuned, poison: true}, "the forwarder on a queue table with DeleteOnAck, Retry for 3 s, PoisonQueue", nil),
		nameNoPoison:   watermill(watermillService{relay: tuned}, "the forwarder on a queue table with DeleteOnAck, Retry without PoisonQueue", nil),
		nameMillrace: {
			orderService: millraceService{}, settings: "pipeline.Open, its subscriber and Middleware, with no setting",
			expired: &remedy{"refill the consumer", refill},
		},
	}
}

func faultContenderNamed(name string) faultContender {
	all := faultContenders()
	maps.Copy(all, aloneContenders())
	return all[name]
}

func isMillrace(contender string) bool { return strings.HasPrefix(contender, nameMillrace) }

// faultOptions are the flags of "faults".
type faultOptions struct {
	options

	faults, aloneFaults []fault
	duration            time.Duration
	backlogEvents       int
}

// cast returns the chosen contenders that meet a chosen fault.
func (o faultOptions) cast() (onKafka, alone []string) {
	for _, name := range o.contenders {
		_, isAlone := aloneContenders()[name]
		if isAlone && len(o.aloneFaults) > 0 {
			alone = append(alone, name)
		}
		if !isAlone && len(o.faults) > 0 {
			onKafka = append(onKafka, name)
		}
	}
	return onKafka, alone
}

func parseFaults(args []string) (faultOptions, error) {
	o := faultOptions{options: defaults()}
	known := []string{nameDefaultTable, nameQueueTable, nameNoPoison, nameMillrace, nameSQL, nameAlone}
	all := slices.Concat(kafkaFaults(), aloneFaults())
	var names []string
	for _, f := range all {
		names = append(names, f.name)
	}
	flags := flag.NewFlagSet("bench faults", flag.ContinueOnError)
	contenders := flags.String("contenders", strings.Join(known, ","), "with commas between")
	faults := flags.String("faults", strings.Join(names, ","), "with commas between")
	flags.DurationVar(&o.duration, "duration", 15*time.Second, "how long a fault lasts, if it ends by itself")
	flags.IntVar(&o.backlogEvents, "backlog-events", 5000, "events of 20 kB that wait in backlog-alone")
	flags.StringVar(&o.out, "out", o.out, "file for the results as JSON, \"\" = none")
	flags.BoolVar(&o.embedded, "embedded-kafka", false, "use the embedded Kafka, whose figures mean nothing: to try the program out")
	flags.DurationVar(&o.timeout, "timeout", 20*time.Minute, "give up after")
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	if flags.NArg() > 0 {
		return o, fmt.Errorf("unexpected %q", flags.Args())
	}
	if o.duration <= 0 {
		return o, fmt.Errorf("duration: %s is not positive", o.duration)
	}
	if o.backlogEvents < 1 || o.backlogEvents > maxBacklogEvents {
		return o, fmt.Errorf("backlog-events: %d is not between 1 and %d", o.backlogEvents, maxBacklogEvents)
	}
	for name := range strings.SplitSeq(*faults, ",") {
		i := slices.Index(names, name)
		if i < 0 {
			return o, fmt.Errorf("faults: %q is not one of %q", name, names)
		}
		if i < len(kafkaFaults()) {
			o.faults = append(o.faults, all[i])
		} else {
			o.aloneFaults = append(o.aloneFaults, all[i])
		}
	}
	o.contenders = strings.Split(*contenders, ",")
	if err := o.validate(known); err != nil {
		return o, err
	}
	onKafka, alone := o.cast()
	if len(onKafka)+len(alone) == 0 {
		return o, fmt.Errorf("no contender meets these faults: %s and %s meet those that end in -alone, and no others", nameSQL, nameAlone)
	}
	return o, nil
}

// compareFaults runs the contenders on Kafka at the same time, because they mostly wait. They share only Kafka. Those on PostgreSQL alone
// follow one by one, because a backlog would slow the others.
func compareFaults(ctx context.Context, o faultOptions, say func(format string, args ...any)) (r faultResults, err error) {
	dir, err := os.MkdirTemp("", "millrace-bench-kafka-")
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	onKafka, alone := o.cast()
	needsJava := !o.embedded && len(onKafka) > 0
	broker, err := service.StartKafka(ctx, service.KafkaConfig{StateDir: dir, Temporary: true, Real: needsJava})
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, broker.Stop()) }()
	client, err := kgo.NewClient(kgo.SeedBrokers(broker.Brokers()...))
	if err != nil {
		return r, err
	}
	defer client.Close()

	r = faultResults{Kafka: broker.Source(), Seconds: o.duration.Seconds(), BacklogEvents: o.backlogEvents, Results: make([]faultResult, len(onKafka))}
	group, running := errgroup.WithContext(ctx)
	for i, name := range onKafka {
		group.Go(func() (err error) {
			s := &stage{brokers: broker.Brokers(), client: client, say: say}
			r.Results[i], err = s.meetFaults(running, o, name, o.faults)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return r, err
	}
	for _, name := range alone {
		s := &stage{brokers: broker.Brokers(), client: client, say: say}
		result, err := s.meetFaults(ctx, o, name, o.aloneFaults)
		if err != nil {
			return r, err
		}
		r.Alone = append(r.Alone, result)
	}
	return r, nil
}

// meetFaults gives a contender its own PostgreSQL, because an outage and an open transaction affect a whole server.
func (s *stage) meetFaults(ctx context.Context, o faultOptions, name string, faults []fault) (r faultResult, err error) {
	dir, err := os.MkdirTemp("", "millrace-bench-postgres-")
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	// The server is not Temporary, because its data must outlast the outage.
	if s.postgres, err = service.StartPostgres(ctx, service.PostgresConfig{StateDir: dir}); err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, s.postgres.Stop()) }()
	s.database = s.postgres.DSN()
	if s.db, err = sql.Open(driverPQ, s.database); err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, s.db.Close()) }()
	s.db.SetMaxIdleConns(0) // the outage would break an idle connection

	c := faultContenderNamed(name)
	r = faultResult{Contender: name, Settings: c.settings, Postgres: s.postgres.Source()}
	for i, f := range faults {
		t := &faultTurn{
			stage: s, service: c, duration: o.duration, backlogEvents: o.backlogEvents,
			consumers: 1, expected: usualEffects(), outcome: faultOutcome{Fault: f.name},
		}
		err := s.inTurn(ctx, name, i+1, func(base *turn) error {
			t.turn = base
			return t.take(ctx, f)
		})
		if err != nil {
			return r, fmt.Errorf("%s: %s: %w", f.name, name, err)
		}
		s.say("%s: %s: %d handled by itself, %d in the end", f.name, name, t.outcome.Unaided, t.outcome.Handled)
		r.Outcomes = append(r.Outcomes, t.outcome)
	}
	return r, nil
}
