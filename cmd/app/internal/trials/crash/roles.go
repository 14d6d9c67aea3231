package crash

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/lib/pq"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/recording"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/lab"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

var errChangedMind = errors.New("the business has changed its mind")

// write applies the operations, several in each transaction, and reports their outcomes. It stops at the first failure. The
// journal refuses an id that was applied before, so an operation with an unknown outcome is safe to repeat.
func (w *worker) write(ctx context.Context) error {
	publisher, err := outbox.NewContextPublisher(outbox.PublisherConfig{Schema: w.Schema}, w.logger)
	if err != nil {
		return err
	}
	journal, err := w.journal()
	if err != nil {
		return err
	}
	defer publisher.Close() //nolint:errcheck // it has nothing to lose
	for some := range slices.Chunk(w.Operations, max(w.PerTransaction, 1)) {
		outcome, err := w.transact(ctx, journal, publisher, some)
		if outcome == lab.OK || w.RollBack {
			continue
		}
		if !doneBefore(err) {
			return nil // Later operations depend on this one.
		}
		for one := range slices.Chunk(some, 1) { // Find out which of them were applied before.
			if outcome, _ := w.transact(ctx, journal, publisher, one); outcome != lab.OK {
				return nil
			}
		}
	}
	return nil
}

// transact applies operations in one transaction and reports the outcome to the parent. It reports nothing if there are several
// operations and one of them was applied before.
func (w *worker) transact(
	ctx context.Context, journal *recording.Journal, publisher *outbox.ContextPublisher, operations []int,
) (outcome lab.Outcome, err error) {
	once := outbox.TxConfig{Isolation: sql.LevelReadCommitted, MaxAttempts: 1}
	err = once.IndependentTx(ctx, w.db, func(ctx context.Context, tx *sql.Tx) error { return w.change(ctx, tx, journal, publisher, operations) })
	switch {
	case err == nil:
		outcome = lab.OK
	case errors.Is(err, outbox.ErrOutcomeUnknown):
		outcome = lab.Unknown
	case !doneBefore(err):
		outcome = lab.Failed
	case len(operations) > 1:
		return "", err
	default:
		outcome = lab.OK
	}
	w.say(word{Operations: operations, Outcome: outcome})
	return outcome, err
}

func (w *worker) change(ctx context.Context, tx *sql.Tx, journal *recording.Journal, publisher *outbox.ContextPublisher, operations []int) error {
	for _, operation := range operations {
		if err := journal.Change(ctx, tx, fmt.Sprint(operation), committedOf(operation, w.Topic, w.padded())); err != nil {
			return err
		}
		if err := publisher.Publish(w.Topic, event.InTx(ctx, messageOf(operation, w.padded()), tx)); err != nil {
			return err
		}
	}
	if w.trigger.due(inTransaction, "") == Panic {
		panic(fmt.Errorf("after everything was written: %w", errInjected))
	}
	if w.RollBack {
		return errChangedMind
	}
	return nil
}

// doneBefore says whether an operation is refused because it was carried out before.
func doneBefore(err error) bool {
	var refused *pq.Error
	return errors.As(err, &refused) && refused.Code == "23505" && refused.Table == "change"
}

// relay runs a relay until the worker is stopped.
func (w *worker) relay(ctx context.Context) error {
	to, err := w.publisher()
	if err != nil {
		return err
	}
	defer to.Close() //nolint:errcheck // nothing is in flight any more
	attempts := 10
	if w.MaxBytes > 0 {
		attempts = 1
	}
	relay, err := forwarder.NewForwarder(w.db, to, forwarder.Config{Outbox: outbox.SubscriberConfig{
		Schema: w.Schema, Name: w.Name, Lease: w.Lease, PollInterval: 20 * time.Millisecond, BatchSize: w.Batch,
		MinBackoff: 20 * time.Millisecond, MaxBackoff: 200 * time.Millisecond, MaxAttempts: attempts,
		MinHold: 100 * time.Millisecond, MaxHold: 500 * time.Millisecond, CloseTimeout: 5 * time.Second,
	}}, w.logger)
	if err != nil {
		return err
	}
	watching, stopped := context.WithCancel(ctx)
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		w.watch(watching, relay)
	}()
	err = relay.Run(ctx)
	stopped()
	<-watched
	return err
}

// watch tells the parent when the relay runs and when its receipts are fenced.
func (w *worker) watch(ctx context.Context, relay *forwarder.Forwarder) {
	running := relay.Running()
	ticks := time.NewTicker(10 * time.Millisecond)
	defer ticks.Stop()
	for {
		select {
		case <-running:
			w.say(word{Running: true})
			running = nil
		case <-ticks.C:
			if relay.Stats().Fenced > 0 {
				w.say(word{Fenced: true})
				return
			}
		case <-ctx.Done():
			return
		}
	}
}

// sessionTimeout is how long a killed member keeps its partitions. Brokers allow no shorter time.
const sessionTimeout = 6 * time.Second

// consume handles events until the worker is stopped.
func (w *worker) consume(ctx context.Context) error {
	journal, err := w.journal()
	if err != nil {
		return err
	}
	c := &consumer{worker: w, journal: journal}
	if w.Way == onStock {
		return c.runOnStock(ctx)
	}
	if w.Way == onBare {
		return c.runOnBare(ctx)
	}
	park, timeout := middleware.Park{}, 10*time.Second
	if w.Fail == failOnce {
		timeout = 3 * time.Second // The claim of a parked event lasts this long for each attempt.
		park = middleware.Park{MaxRounds: 20, MinDelay: 50 * time.Millisecond, MaxDelay: 200 * time.Millisecond}
	}
	config := pipeline.Config{
		Connection: w.brokers(), Schema: w.Schema, ConsumeOnly: true, HandlerTimeout: timeout,
		Batch: w.Batch, ReplayInterval: 50 * time.Millisecond, CloseTimeout: 5 * time.Second, Park: park,
		Retry:      middleware.Retry{MaxRetries: 1, InitialInterval: 10 * time.Millisecond},
		Subscriber: kafka.SubscriberConfig{SessionTimeout: sessionTimeout, CommitInterval: 100 * time.Millisecond},
	}
	if w.OnPostgres {
		config.Broker, config.Subscriber.SessionTimeout = pipeline.Postgres, lease
	}
	p, err := pipeline.New(w.db, config, listener{w.logger, w})
	if err != nil {
		return err
	}
	if w.Way == onSubscriber {
		return c.runOnSubscriber(ctx, p)
	}
	p.Router().AddMiddleware(w.outermost)
	if w.Calls {
		provider := w.openProvider()
		defer provider.Close()
		err = p.Consume(w.Group, handlers.ConsumerConfig{}, c.callRoute(provider))
	} else {
		err = p.Handle(w.Group, w.Topic, handlers.Raw(c.handle))
	}
	if err != nil {
		return err
	}
	go w.announce(ctx, p.Running())
	return p.Run(ctx)
}

// announce tells the parent when the consumer runs.
func (w *worker) announce(ctx context.Context, running <-chan struct{}) {
	select {
	case <-running:
		w.say(word{Running: true})
	case <-ctx.Done():
	}
}

// listener is a logger that tells the parent of an error about another database.
type listener struct {
	watermill.LoggerAdapter
	worker *worker
}

func (l listener) Error(msg string, err error, fields watermill.LogFields) {
	l.LoggerAdapter.Error(msg, err, fields)
	if strings.Contains(msg, "another database") {
		l.worker.say(word{Foreign: true})
	}
}

func (l listener) With(fields watermill.LogFields) watermill.LoggerAdapter {
	return listener{l.LoggerAdapter.With(fields), l.worker}
}

// outermost injects faults after a delivery was handled and before its offset is committed.
func (w *worker) outermost(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		produced, err := h(msg)
		if err != nil {
			return produced, err
		}
		switch action := w.trigger.due(afterCommit, ""); action {
		case Reset:
			w.sockets.cut()
		case Error:
			return nil, errInjected
		default:
			w.trigger.act(action)
		}
		return produced, nil
	}
}

// consumer is the handler.
type consumer struct {
	*worker
	journal *recording.Journal
}

func (c *consumer) handle(ctx context.Context, tx *sql.Tx, msg *message.Message) error {
	var change struct {
		Operation int
		Amount    int64
	}
	if err := json.Unmarshal(msg.Payload, &change); err != nil {
		return event.Permanent(err)
	}
	version, err := strconv.ParseInt(msg.Metadata[event.AggregateVersionKey], 10, 64)
	if err != nil {
		return event.Permanent(err)
	}
	effect := lab.Effect{
		Consumer: c.Group, EventID: msg.Metadata[event.IDKey],
		Aggregate: lab.Aggregate{Type: msg.Metadata[event.AggregateTypeKey], ID: msg.Metadata[event.AggregateIDKey]}, Version: version,
	}
	if err := c.journal.Apply(ctx, tx, effect, change.Amount); err != nil {
		return err
	}
	switch action := c.trigger.due(inTransaction, ""); action {
	case Error:
		return errInjected
	default:
		c.trigger.act(action)
	}
	if !poisoned(change.Operation) {
		return nil
	}
	_, again := inbox.ReplayedFromContext(ctx)
	switch {
	case c.Fail == failAlways && !again:
		return event.Permanent(errInjected)
	case c.Fail == failOnce && !again:
		return errInjected
	}
	return nil
}
