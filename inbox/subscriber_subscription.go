package inbox

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/claim"
	"github.com/millrace-go/millrace/internal/consumer/pause"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/guard"
	"github.com/millrace-go/millrace/internal/process/logkeys"
	"github.com/millrace-go/millrace/internal/process/outage"
	"github.com/millrace-go/millrace/internal/transport"
)

//go:embed sql/claim.sql
var claimSQL string

// cutOffTimeout is how long a cancelled handler has to return. After that, its event waits for the claim to expire.
const cutOffTimeout = time.Second

// maxOutagePause is the longest pause between two queries during an outage.
const maxOutagePause = 8 * time.Second

var errRaw = errors.New("only the record's raw bytes are stored, because it could not be decoded: correct the payload")

var parkedUnreadable = outage.Lines{
	Begins: "Parked events cannot be read; trying again",
	Lasts:  "Parked events still cannot be read",
	Ends:   "Parked events can be read again",
}

// subscription emits the parked events of one consumer that came from one topic.
type subscription struct {
	statements context.Context //nolint:containedctx // ends when closing has used up its time

	slicer

	store    *Store
	process  *roster.Process
	workers  *transport.Workers // of the topic; may be nil
	inHand   int                // events that are claimed and not answered
	borrowed int                // how many of them run on the topic's workers
	config   SubscriberConfig
	logger   watermill.LoggerAdapter
	topic    string
	messages chan *message.Message
	answers  chan answer // one for each claimed event
	delays   delays
	paused   bool // as last logged
	failing  bool
	interval time.Duration // the time between two queries; it grows while they fail
}

// claimed is an event that this subscription has claimed.
type claimed struct {
	id     string
	claim  int64
	msg    *message.Message
	logged logkeys.Event // taken before a handler can change the metadata
}

// answer says whether a message was acked, nacked or neither.
type answer struct {
	claimed
	acked, nacked bool
}

// run emits due events until ctx ends. The messages' contexts outlive ctx, because a router cancels ctx as soon as it starts to
// close. Running handlers must still be able to finish.
func (s *subscription) run(ctx context.Context) {
	handling, cancel := context.WithCancel(event.ContextWithStopping(context.WithoutCancel(ctx), ctx.Done()))
	defer cancel()
	own := source{s.config.Consumer, s.topic}
	shared := s.store.pool.watch(s.store.schema, own)
	defer shared.forget(own)
	defer s.setFailing(false)
	defer s.store.pool.slots.AddReplays(s.config.Consumer)()
	statements, endStatements := postgres.Outlast(ctx, s.config.CloseTimeout+postgres.LastWords)
	defer endStatements()
	s.statements = statements
	defer func() {
		for s.inHand > 0 {
			s.settle(ctx, <-s.answers)
		}
		for s.open > 0 {
			s.endSlice(<-s.ended)
		}
	}()
	poll, sweep := time.NewTimer(s.config.PollInterval), time.NewTicker(s.config.SweepInterval)
	defer poll.Stop()
	defer sweep.Stop()
	s.sweep(ctx) // the process before this one may have died between a commit and its release
	for look := true; ; {
		if look && ctx.Err() == nil {
			s.fill(ctx, handling, cancel)
			poll.Reset(s.untilPoll(shared))
		}
		select {
		case <-ctx.Done():
			return
		case <-poll.C:
			look = s.failing || !shared.idle(ctx, s.store, own, s.interval)
			s.logPause()
			poll.Reset(s.untilPoll(shared))
		case <-sweep.C:
			s.sweep(ctx)
			look = true
		case a := <-s.answers:
			s.settle(ctx, a)
			look = a.acked // the key's next event may be due, or an event that exceeded Parallelism
		case records := <-s.ended:
			s.endSlice(records)
			look = true
		}
	}
}

// fill claims and emits a due event for each free worker.
func (s *subscription) fill(ctx, handling context.Context, cutOff func()) {
	sliceErr := s.offerSlices(ctx, handling, cutOff)
	s.borrowed += s.workers.Borrow()
	defer s.returnWorkers()
	free := s.config.Parallelism + s.borrowed - s.inHand
	if free == 0 && s.taker == nil {
		return
	}
	due, err := s.claim(handling, free)
	s.noteOutage(errors.Join(sliceErr, err))
	for _, event := range due {
		s.inHand++
		go func() { s.answers <- s.emit(ctx, cutOff, event) }()
	}
}

// returnWorkers returns the borrowed workers that have no event.
func (s *subscription) returnWorkers() {
	needed := max(s.inHand-s.config.Parallelism, 0)
	s.workers.Return(s.borrowed - needed)
	s.borrowed = needed
}

// logPause logs when an operator has paused or resumed the consumer.
func (s *subscription) logPause() {
	was := s.paused
	s.paused = pause.Of(s.store.db, s.store.schema).Has(s.config.Consumer)
	switch {
	case s.paused && !was:
		s.logger.Info("Consumer is paused; its events wait", watermill.LogFields{"topic": s.topic})
	case was && !s.paused:
		s.logger.Info("Consumer is resumed", watermill.LogFields{"topic": s.topic})
	}
}

// untilPoll returns the time until the next shared poll. During an outage it returns the whole pause.
func (s *subscription) untilPoll(shared *lookout) time.Duration {
	if s.failing {
		return s.interval
	}
	return s.interval - time.Since(shared.lastPoll(s.interval))
}

// emit sends a message and waits for the answer. After ctx ends, the handler has CloseTimeout before cutOff cancels its context.
// If the handler does not answer within cutOffTimeout after that, the event stays claimed.
func (s *subscription) emit(ctx context.Context, cutOff func(), event claimed) answer {
	event.logged = logkeys.Consumed(s.config.Consumer, s.topic, event.id, event.msg.Metadata)
	if ctx.Err() != nil {
		return answer{claimed: event, nacked: true}
	}
	select {
	case s.messages <- event.msg:
	case <-ctx.Done():
		return answer{claimed: event, nacked: true} // nobody has seen it
	}
	if a, ok := event.answered(ctx.Done()); ok {
		return a
	}
	timeout, cancel := context.WithTimeout(context.Background(), s.config.CloseTimeout)
	defer cancel()
	if a, ok := event.answered(timeout.Done()); ok {
		return a
	}
	cutOff()
	grace, cancel := context.WithTimeout(context.Background(), cutOffTimeout)
	defer cancel()
	a, _ := event.answered(grace.Done())
	return a
}

// answered waits until the message is acked or nacked. It returns false if until is closed first.
func (c claimed) answered(until <-chan struct{}) (answer, bool) {
	select {
	case <-c.msg.Acked():
		return answer{claimed: c, acked: true}, true
	case <-c.msg.Nacked():
		return answer{claimed: c, nacked: true}, true
	case <-until:
		return answer{claimed: c}, false // the handler may still be running, so the claim has to expire
	}
}

// settle frees an event's worker, and ends the claim of a nacked message. During a shutdown it sets no pause, so another replica can
// take the event at once.
func (s *subscription) settle(ctx context.Context, a answer) {
	s.inHand--
	s.returnWorkers()
	if !a.nacked {
		delete(s.delays, a.id)
		return
	}
	var length time.Duration
	if ctx.Err() == nil {
		length = s.delays.extend(a.id, s.config.PollInterval, time.Now())
	}
	ctx, cancel := context.WithTimeout(s.statements, postgres.SettleTimeout)
	defer cancel()
	_, err := postgres.Exec(ctx, s.store.db, s.store.query(claim.EndSQL), s.config.Consumer, a.id, a.claim, length.Milliseconds())
	if err != nil {
		s.logger.Info("Cannot release a parked event; it waits until its claim expires", a.logged.Fields().Add(watermill.LogFields{"error": err.Error()}))
	}
}

func (s *subscription) sweep(ctx context.Context) {
	stranded, err := s.store.sweep(ctx, s.config.Consumer, s.topic)
	if stranded > 0 { // no error, because the sweep may only have come between a commit and its release
		s.logger.Info("Blocked events are released, because their key has no parked event", watermill.LogFields{"topic": s.topic, "keys": stranded})
	}
	if err != nil && ctx.Err() == nil && !IsInfrastructure(err) { // the next claim logs an outage
		s.logger.Error("Cannot search for events that are blocked without a cause; trying again", err, watermill.LogFields{"topic": s.topic})
	}
}

// setFailing counts the subscription among those whose claims fail. They share one outage, which ends when none fails.
func (s *subscription) setFailing(failing bool) {
	switch {
	case failing && !s.failing:
		s.store.failing.Add(1)
	case !failing && s.failing:
		s.store.failing.Add(-1)
	}
	s.failing = failing
}

// noteOutage takes the result of the claims, and sets the time until the next.
func (s *subscription) noteOutage(err error) {
	s.setFailing(err != nil)
	if err != nil || s.store.failing.Load() == 0 {
		s.store.outage.Note(s.logger, parkedUnreadable, err)
	}
	if !s.failing {
		s.interval = s.config.PollInterval
		return
	}
	s.interval = max(min(2*s.interval, maxOutagePause), s.config.PollInterval)
	if s.config.OnUnreadable != nil {
		guard.Hook(s.logger, "OnUnreadable", logkeys.Event{Consumer: s.config.Consumer, Topic: s.topic}, func() { s.config.OnUnreadable(err) })
	}
}

// claim claims up to n events, whose messages get the context handling. It returns those that it could read, even with an error. A
// shutdown lets the query finish, because a cancelled query could leave claims that no process knows of.
func (s *subscription) claim(handling context.Context, n int) (due []claimed, err error) {
	ctx, cancel := context.WithTimeout(s.statements, postgres.SettleTimeout)
	defer cancel()
	statement, arguments, err := s.routedHere(ctx, claimSQL, s.config.Consumer, s.topic, n, s.config.BatchBytes, s.config.ClaimTime.Milliseconds(), s.taker != nil)
	if err != nil {
		return nil, fmt.Errorf("inbox: claim: %w", err)
	}
	rows, err := postgres.Query(ctx, s.store.db, statement, arguments...)
	if err != nil {
		return nil, fmt.Errorf("inbox: claim: %w", err)
	}
	defer rows.Close()
	var errs []error
	for rows.Next() {
		event, err := s.scan(handling, rows.Scan)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		due = append(due, event)
	}
	if err := errors.Join(append(errs, rows.Err())...); err != nil {
		return due, fmt.Errorf("inbox: claim: %w", err)
	}
	return due, nil
}

func (s *subscription) scan(ctx context.Context, scan postgres.Scan) (claimed, error) {
	var (
		partition    sql.NullInt32
		offset       sql.NullInt64
		recordTime   sql.NullTime
		key, headers []byte
		payload      []byte

		keyless, tombstone, undecodable, attempted bool
	)
	mark := Replayed{Consumer: s.config.Consumer}
	err := scan(&mark.EventID, &mark.Claim, &mark.Rounds, &mark.Deaths, &mark.Attempts, &partition, &offset, &recordTime,
		&key, &keyless, &payload, &tombstone, &headers, &undecodable, &attempted)
	if err != nil {
		return claimed{}, err
	}
	key, payload = present(key, keyless), present(payload, tombstone)
	metadata, err := decodeHeaders(headers)
	if err != nil {
		return claimed{}, fmt.Errorf("event %q: %w", mark.EventID, err)
	}
	ctx = context.WithValue(ctx, replayedKey{}, mark)
	if attempted {
		ctx = roster.WithAttempted(ctx)
	}
	if located := partition.Valid && offset.Valid; located || recordTime.Valid {
		d := event.Delivery{Topic: s.topic, Partition: partition.Int32, Offset: offset.Int64, Key: key, Timestamp: recordTime.Time}
		if !located {
			d.Partition, d.Offset = transport.Nowhere, transport.Nowhere
		}
		if undecodable {
			d.Undecodable = errRaw
		}
		ctx = event.ContextWithDelivery(ctx, d)
	}
	msg := message.NewMessageWithContext(ctx, mark.EventID, payload)
	msg.Metadata = metadata
	return claimed{id: mark.EventID, claim: mark.Claim, msg: msg}, nil
}

// maxDelay is the longest delay of an event that is nacked again and again.
const maxDelay = time.Minute

// nackDelay is the latest wait of a nacked event.
type nackDelay struct {
	length time.Duration
	until  time.Time
}

// delays has the delay of each nacked event by id. Replicas do not share it.
type delays map[string]nackDelay

// extend doubles an event's delay and returns it. It forgets events whose delay ended long ago, because another replica has
// handled them.
func (p delays) extend(id string, first time.Duration, now time.Time) time.Duration {
	length := min(max(2*p[id].length, first), maxDelay)
	p[id] = nackDelay{length: length, until: now.Add(length)}
	for id, delayed := range p {
		if now.Sub(delayed.until) > 2*maxDelay {
			delete(p, id)
		}
	}
	return length
}
