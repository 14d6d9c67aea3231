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

	"github.com/ThreeDotsLabs/watermill"
	wsql "github.com/ThreeDotsLabs/watermill-sql/v3/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

const (
	nameKafka  = "watermill-kafka"
	nameSQL    = "watermill-sql"
	nameOutbox = "watermill-outbox"

	// These two are the publisher of watermill-sql/v3 on lib/pq: with Millrace's SchemaAdapter, and with its own schema.
	nameAdapter = "millrace-adapter-pq"
	nameSQLOnPQ = "watermill-sql-pq"
)

// pubSub is the publisher and the subscribers of a Watermill service, before a move or in at-least-once mode.
type pubSub struct {
	message.Publisher

	subscriber func(group string) (message.Subscriber, error) // nil if it takes no part in a chain
	relay      func(ctx context.Context) error                // nil without an outbox
	close      func() error
}

// pubSubTrial measures a pubSub. It returns the same figures in the same order for each.
type pubSubTrial func(ctx context.Context, t *queueTurn, ps pubSub) ([]namedFigure, error)

type namedFigure struct {
	Name  string  `json:"name"`
	Value float64 `json:"value"`
}

func parsePubSub(command string, trial pubSubTrial, contenders ...string) func([]string) (queueOptions, error) {
	return func(args []string) (queueOptions, error) {
		o := queueOptions{options: defaults(), trial: trial, open: (*queueTurn).openPubSub}
		o.contenders, o.events = contenders, 200
		flags := flag.NewFlagSet("bench "+command, flag.ContinueOnError)
		flags.DurationVar(&o.duration, "duration", 3*time.Second, "how long each figure is measured, after a warm-up with --events")
		o.defineDistance(flags)
		if err := o.parse(flags, args, contenders); err != nil {
			return o, err
		}
		if least := time.Second / quietRate; o.duration < least {
			return o, fmt.Errorf("duration: at least %s", least)
		}
		return o, o.validateDistance()
	}
}

// comparePubSubs runs the contenders in rotation.
func comparePubSubs(ctx context.Context, o queueOptions, say func(format string, args ...any)) (pubSubResults, error) {
	r := pubSubResults{Contenders: o.contenders, Peer: o.peer, Runs: map[string][][]namedFigure{}}
	s := &stage{options: o.options, say: say}
	return r, s.serve(ctx, slowCommits(o.commit), func() error {
		for run := 1; run <= o.runs; run++ {
			for i := range o.contenders {
				name := o.contenders[(i+run-1)%len(o.contenders)]
				measured, err := s.takePubSub(ctx, o, name, run)
				if err != nil {
					return fmt.Errorf("%s: %w", name, err)
				}
				say("run %d of %d: %s", run, o.runs, name)
				r.Runs[name] = append(r.Runs[name], measured)
			}
		}
		return nil
	})
}

func (s *stage) takePubSub(ctx context.Context, o queueOptions, name string, run int) (measured []namedFigure, err error) {
	var ps pubSub
	open := func(ctx context.Context, t *queueTurn) (_ queue, err error) {
		ps, err = o.open(t, ctx)
		return queue{close: ps.close}, err
	}
	err = s.inQueueTurn(ctx, o, name, run, open, func(t *queueTurn) (err error) {
		measured, err = o.trial(ctx, t, ps)
		return err
	})
	return measured, err
}

func (t *queueTurn) openPubSub(ctx context.Context) (pubSub, error) {
	switch logger := watermill.NewSlogLogger(t.errorLog()); t.contender {
	case nameKafka:
		return t.kafkaPubSub(logger)
	case nameOutbox:
		return t.forwardedPubSub(logger)
	case nameSQL:
		publisher, subscriber, err := t.stockSQL()
		return pubSub{Publisher: publisher, close: subscriber.Close}, err
	case nameAdapter:
		if err := migrations.Up(ctx, t.db, migrations.Config{}); err != nil {
			return pubSub{}, err
		}
		return t.sqlOnPQ(wsql.PublisherConfig{SchemaAdapter: outbox.SchemaAdapter{}}, logger)
	case nameSQLOnPQ:
		return t.sqlOnPQ(wsql.PublisherConfig{SchemaAdapter: wsql.DefaultPostgreSQLSchema{}, AutoInitializeSchema: true}, logger)
	default:
		return t.atLeastOnce(ctx, logger)
	}
}

func (t *queueTurn) sqlOnPQ(config wsql.PublisherConfig, logger watermill.LoggerAdapter) (pubSub, error) {
	db, err := t.openDB(driverPQ)
	if err != nil {
		return pubSub{}, err
	}
	publisher, err := wsql.NewPublisher(db, config, logger)
	if err != nil {
		return pubSub{}, errors.Join(err, db.Close())
	}
	return pubSub{Publisher: publisher, close: db.Close}, nil
}

func (t *queueTurn) atLeastOnce(ctx context.Context, logger watermill.LoggerAdapter) (pubSub, error) {
	if err := migrations.Up(ctx, t.db, tablesOf(t.contender)); err != nil {
		return pubSub{}, err
	}
	config := pipeline.Config{Brokers: t.brokers, Upkeep: pipeline.UpkeepConfig{Mode: pipeline.UpkeepOff}}
	config.Connection.Dialer = t.distance.dial
	p, err := pipeline.Open(ctx, t.dsn, config, logger)
	if err != nil {
		return pubSub{}, err
	}
	return pubSub{Publisher: p.Publisher(), relay: p.Run, close: p.Close, subscriber: func(group string) (message.Subscriber, error) {
		return p.SubscriberWith(group, handlers.ConsumerConfig{NoTransaction: true})
	}}, nil
}

type pubSubResults struct {
	Contenders []string                   `json:"contenders"`
	Runs       map[string][][]namedFigure `json:"runs"` // by contender
	// Peer divides the figures of the others. Without a peer, the others divide those of the first contender.
	Peer string `json:"peer,omitempty"`
}

// trouble is false, because a lost or duplicated event ends the comparison with an error.
func (pubSubResults) trouble() bool { return false }

// show also divides figures of the same run.
func (r pubSubResults) show(out io.Writer) error {
	first := r.Contenders[0]
	heading, pair := first+" divided by it", func(name string) (own, peer string) { return first, name }
	if slices.Contains(r.Contenders, r.Peer) {
		heading, pair = "divided by "+r.Peer, func(name string) (own, peer string) { return name, r.Peer }
	}
	rows := []string{"figure\tcontender\tmedian and range\t" + heading}
	for i, figure := range r.Runs[first][0] {
		value := func(run []namedFigure) float64 { return run[i].Value }
		for _, name := range r.Contenders {
			all, ratios := each(r.Runs[name], value), notMeasured
			if own, peer := pair(name); own != peer && !slices.Contains(each(r.Runs[peer], value), 0) {
				ratios = spread(pairedRatios(r.Runs[own], r.Runs[peer], value), "%.2f")
			}
			rows = append(rows, strings.Join([]string{figure.Name, name, spread(all, "%.1f"), ratios}, "\t"))
		}
	}
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	_, err := fmt.Fprintln(table, strings.Join(rows, "\n"))
	return errors.Join(err, table.Flush())
}
