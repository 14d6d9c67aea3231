package pgbroker

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/consumer/activity"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/process/outage"
	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/internal/transport/keyqueue"
	"github.com/millrace-go/millrace/outbox"
)

var (
	readsFail = outage.Lines{
		Begins: "The topic cannot be read; trying again",
		Lasts:  "The topic still cannot be read",
		Ends:   "The topic can be read again",
	}
	savesFail = outage.Lines{
		Begins: "The consumer cannot take or store its place in the topic; trying again",
		Lasts:  "The consumer still cannot take or store its place in the topic",
		Ends:   "The consumer can take and store its place in the topic again",
	}
)

// logSubscription waits for a topic's cursor, and reads the topic whenever it has the cursor.
type logSubscription struct {
	subscriber  *Subscriber
	config      SubscriberConfig
	topic       string
	subscribed  time.Time
	logger      watermill.LoggerAdapter
	activity    *activity.Consumer // nil in a hand-built chain
	process     *roster.Process    // nil unless it reads for Millrace's own consumer
	usersRouter bool               // see transport.Consumer
	permit      *transport.TopicPermit
	cursor      cursor
	workers     *keyqueue.Workers
	share       *share // nil without process; set by Broker.join

	handlerTimeout time.Duration // 0 without process
	noTransaction  bool          // see transport.Consumer

	reader       atomic.Pointer[reader] // nil while it waits
	reads, saves trouble
}

func (s *Subscriber) newSubscription(ctx context.Context, topic string, output chan<- *message.Message) *logSubscription {
	config, consumer := s.config, transport.ConsumerOf(ctx, s)
	logger := s.broker.logger.With(watermill.LogFields{"consumer": config.Consumer, "topic": topic})
	var process *roster.Process
	if consumer.IsOwn() && config.Consumer != "" {
		process = consumer.Process
	}
	return &logSubscription{
		subscriber: s, config: config, topic: topic, subscribed: time.Now(), logger: logger, activity: consumer.Activity,
		usersRouter: consumer.UsersRouter, permit: consumer.TopicPermit, handlerTimeout: consumer.Timeout, noTransaction: consumer.NoTransaction,
		process: process, cursor: s.newCursor(topic, process), reads: trouble{lines: readsFail}, saves: trouble{lines: savesFail},
		workers: keyqueue.NewWorkers(keyqueue.Config{
			Output: output, Taker: consumer.Taker, Shared: consumer.Workers, TopicPermit: consumer.TopicPermit, Logger: logger, Parallelism: config.Parallelism,
			MaxInFlight: config.MaxInFlight, MaxInFlightBytes: config.MaxInFlightBytes, NackResendDelay: config.NackResendDelay,
			ThriftyReads: s.thriftyReads, Held: &s.broker.held,
		}),
	}
}

func (s *logSubscription) run(ctx context.Context) {
	if !s.start(ctx) {
		return
	}
	defer s.workers.Start()()
	stopWatching := s.cursor.watchOwners(s.logger)
	defer stopWatching()
	closing, closed := postgres.Outlast(ctx, s.config.CloseTimeout) // this also limits a move that has begun before
	defer closed()
	context.AfterFunc(closing, s.workers.GiveUp)
	// A cancelled take could still commit, and nobody would give its lease back.
	taking, cancel := postgres.Outlast(ctx, postgres.LastWords)
	defer cancel()
	for {
		start, err := s.cursor.take(taking)
		s.note(ctx, &s.saves, err)
		if err == nil {
			s.serve(ctx, start)
		}
		if backoff.Sleep(ctx, s.config.SaveInterval) != nil {
			return
		}
	}
}

// endsReader reports whether err means that the numbers in memory are void, or that another process reads.
func endsReader(err error) bool {
	return errors.Is(err, errTaken) || postgres.State(err) == postgres.WrongAnchor
}

// trouble is the state of one kind of statement.
type trouble struct {
	lines outage.Lines
	log   outage.Log
	err   atomic.Pointer[error]
}

func (t *trouble) last() error {
	if err := t.err.Load(); err != nil {
		return *err
	}
	return nil
}

// note records a statement's result for the log and for Health.
func (s *logSubscription) note(ctx context.Context, t *trouble, err error) {
	switch {
	case ctx.Err() != nil:
		return
	case endsReader(err):
		err = nil
	case postgres.Demoted(err):
		err = errors.Join(err, outbox.Reconnect(ctx, s.subscriber.broker.db))
	}
	t.err.Store(&err)
	t.log.Note(s.logger, t.lines, err)
}
