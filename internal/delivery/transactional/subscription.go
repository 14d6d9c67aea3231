package transactional

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/delivery/lostcontext"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/process/outage"
	"github.com/millrace-go/millrace/internal/transport"
)

//go:embed sql/renamed.sql
var renamedSQL string

var (
	deliveriesFail = outage.Lines{
		Begins: "An event cannot be given to its handler; it is delivered again",
		Lasts:  "Events still cannot be given to their handler",
	}

	acksUnrecorded = outage.Lines{
		Begins: "An event was acknowledged, but the inbox has not recorded it",
		Lasts:  "Events are still acknowledged that the inbox has not recorded",
	}
	errUnrecorded = errors.New("neither Dedup nor DeadLetter has stored the event before its ack: " +
		"add the pipeline's Middleware or Dedup, put filters after it, and replace PoisonQueue by a DeadLetter with DB")

	panicsEscape = outage.Lines{
		Begins: "A panic counts as no attempt, so its event is delivered again without end",
		Lasts:  "Panics still count as no attempts",
	}
	errNoRecoverer = errors.New("add Recoverer to the chain, after DeadLetter and Retry")

	chainDiffers = outage.Lines{
		Begins: "The middleware does not fit its subscriber; events wait",
		Lasts:  "The middleware still does not fit its subscriber",
	}
)

// Subscription stands between the subscribers of one topic and a user's Watermill router. It passes each message to the router, and
// passes the ack or nack back. Begin with Emit. A Subscription is safe for concurrent use.
//
// The real work happens in the router's middleware (the chain), which runs the handler and records the event in the inbox table.
// Subscription and chain communicate through a messageState in the message's context. The messageState tells the chain which consumer the
// message belongs to, and tells the Subscription whether the event was recorded before its ack.
type Subscription struct {
	// Chain is what the pipeline's Middleware puts around the handler. OwnSettings is true if the consumer has settings that a chain
	// built by the user would ignore. Set both before the first Emit.
	Chain       []message.HandlerMiddleware
	OwnSettings bool

	config      delivery.Config
	topic       string
	script      transport.Scripted // nil outside the test kit
	settler     *delivery.Settler
	lost        *lostcontext.Tracker
	skipper     *skipper        // nil if the router wants every event
	atLeastOnce atLeastOnceRows // finds the inbox rows that the consumer wrote while it had NoTransaction

	// mistake is why the chain has last refused an event, until the inbox records one again.
	mistake atomic.Pointer[error]
	// mayCarry is true once a message has reached the pipeline's Middleware, unless it has passed Watermill's Deduplicator. An event that
	// carries skips is nacked if one of them is, and the Deduplicator would ack its next delivery unhandled.
	mayCarry atomic.Bool

	compared                                 sync.Once  // runs compareNames for the first message
	undelivered, unrecorded, panics, misfits outage.Log // each limits how often one kind of failure is logged
}

// NewSubscription returns the Subscription for a topic. broker is the subscriber that delivers the topic's new events.
func NewSubscription(config delivery.Config, topic string, broker message.Subscriber, lost *lostcontext.Tracker) (*Subscription, error) {
	own := config.Settler
	own.Publisher, own.MaxCrashes = nil, delivery.NoCrashLimit // the chain publishes dead letters and counts crashes
	settler, err := delivery.NewSettler(own)
	if err != nil {
		return nil, err
	}
	script, _ := broker.(transport.Scripted)
	return &Subscription{
		config: config, topic: topic, script: script, settler: settler, lost: lost,
		atLeastOnce: atLeastOnceRows{
			db: settler.DB, schema: settler.Schema, consumer: config.Name, topic: topic, asking: make(delivery.Permits, lookupsAtOnce),
		},
	}, nil
}

// Health returns an error while events wait because the user's chain does not fit the Subscription.
func (s *Subscription) Health() error {
	if mistake := s.mistake.Load(); mistake != nil {
		return fmt.Errorf("events of %s wait, because the middleware does not fit its subscriber: %w", s.topic, *mistake)
	}
	return nil
}

// noteMistake logs why the chain has refused a message, from time to time, and keeps that for Health.
func (s *Subscription) noteMistake(msg *message.Message, mistake error) {
	s.misfits.Failed(s.settler.Logger, chainDiffers, mistake, delivery.LogKeys(msg, "").Fields())
	s.mistake.Store(&mistake)
}

// Emit sends a copy of msg to the router through out, waits for the copy's ack or nack, and then acks or nacks msg. While the consumer
// is paused or the database is down, it waits before sending.
//
// If stop is closed before the router takes the copy, Emit nacks msg. If gone is closed, the source of msg has ended, so Emit returns
// without an answer.
func (s *Subscription) Emit(msg *message.Message, out chan<- *message.Message, stop, gone <-chan struct{}) {
	delivery.GrowStack(false) // each message has a goroutine of its own
	if s.script != nil {
		done := s.script.Busy() // the test kit waits for this delivery
		defer done()
	}
	ctx := msg.Context()
	_, fromInbox := inbox.ReplayedFromContext(ctx) // the statement that fetched such an event has checked for a pause
	stoppedInPause := !fromInbox && !s.settler.AwaitResume(ctx, s.config.Name)
	if stoppedInPause || s.config.Outage.Wait(ctx) != nil {
		msg.Nack()
		return
	}
	switch forRouter, err := s.prepare(msg); {
	case err != nil:
		if !delivery.IsStop(ctx, err) {
			s.config.Outage.Notice(err)
			s.undelivered.Failed(s.settler.Logger, deliveriesFail, delivery.Loggable(err), delivery.LogKeys(msg, s.config.Name).Fields())
		}
		delivery.ReturnUUID(msg)
		msg.Nack()
		return
	case !forRouter:
		msg.Ack()
		return
	}
	ctx = msg.Context()
	carried, err := s.skipper.carry(ctx, s.mayCarry.Load())
	if err != nil { // an earlier event of the key comes again first
		delivery.ReturnUUID(msg)
		msg.Nack()
		return
	}
	defer carried.End(ctx)
	state := newMessageState(s, msg, carried)
	// If the handler must get one event at a time, wait for the topic's permit here. A later wait would use up the router's Timeout.
	endReservation, err := s.config.ReserveTopicPermit(ctx, &state.handover, fromInbox)
	if err != nil {
		msg.Nack()
		return
	}
	defer endReservation()
	const withTx = true
	state.transit.Begin(s.lost, msg.Metadata[event.IDKey], withTx)
	defer state.transit.End() // unless the middleware has done so
	select {
	case out <- state.handover.Sent:
	case <-stop:
		msg.Nack()
		return
	}
	s.passAnswer(ctx, state, gone)
}

// prepare reports whether the router must get the message. If not, the inbox has recorded the event, usually as a skip.
func (s *Subscription) prepare(msg *message.Message) (forRouter bool, err error) {
	// The message may have no event_id of its own. chooseID then gives it one: its UUID, or the id under which the consumer has recorded
	// it while it had NoTransaction.
	if delivery.KnownByUUID(msg) {
		if err := s.atLeastOnce.chooseID(msg); err != nil {
			return false, err
		}
	}
	if s.skipper == nil {
		return true, nil
	}
	msg.SetContext(delivery.WithTopic(msg.Context(), &s.topic)) // no router has added the topic yet
	return s.skipper.take(msg, s.config.Name)
}

// passAnswer waits until the router has acked or nacked its copy, and then answers the subscriber's message. ctx is that message's context.
func (s *Subscription) passAnswer(ctx context.Context, state *messageState, gone <-chan struct{}) {
	msg := state.handover.Delivered
	select {
	case <-state.handover.Sent.Acked():
		if !state.verdict.await(gone) { // a handler that calls Ack itself has not committed yet
			return
		}
		if s.ackCounts(state) {
			msg.Ack()
			return
		}
	case <-state.handover.Sent.Nacked():
		s.reportNack(ctx, state)
	case <-gone:
		return
	}
	delivery.ReturnUUID(msg)
	msg.Nack()
}

// ackCounts reports whether the router's ack may be passed on. It always may if the inbox has recorded the event.
func (s *Subscription) ackCounts(state *messageState) bool {
	if state.verdict.isRecorded() {
		s.mistake.Store(nil)
		return true
	}
	return !state.verdict.refusesAck() && s.settleUnrecorded(state.handover.Delivered)
}

// RefusesPoisonAck is for a message that a PoisonQueue publishes, because it has failed on the topic failedOn. sent says whether a
// Subscription has sent the message, and refuses whether that will refuse the PoisonQueue's ack. The event then comes again, so the caller
// must drop the poison message.
func RefusesPoisonAck(msg *message.Message, failedOn string) (refuses, sent bool) {
	state := stateOf(msg.Context())
	if state == nil || state.subscription.topic != failedOn {
		return false, false
	}
	return state.verdict.refusesAck() && !delivery.IsClosed(state.handover.Delivered.Acked()), true
}

// reportNack tells Health and the log of a nack that the pipeline's Middleware has not reported itself. A nack during a stop is expected.
func (s *Subscription) reportNack(ctx context.Context, state *messageState) {
	msg := state.handover.Delivered
	if !state.isServed() && !delivery.Stopping(ctx) {
		d := delivery.New(msg.CopyWithContext())
		d.Identify(s.config.Name)
		nacked := d.ForHealth()
		nacked.Topic = s.topic // only the router's copy is sure to name the topic
		s.config.Activity.Nacked(nacked)
	}
	if state.hasEscapedPanic() && !delivery.Stopping(ctx) {
		s.panics.Failed(s.settler.Logger, panicsEscape, errNoRecoverer, delivery.LogKeys(msg, s.config.Name).Fields())
	}
}

// settleUnrecorded handles a message that was acked although the inbox has not recorded it, for example by a user's filter. It logs the
// mistake, and returns whether the ack may be passed on. If the event was waiting in the inbox for a retry, settleUnrecorded makes it a
// dead letter. Without this step, the event's unfinished row would block the later events of its key for ever.
func (s *Subscription) settleUnrecorded(msg *message.Message) bool {
	d := delivery.New(msg)
	d.Identify(s.config.Name)
	s.config.Activity.CountUnrecorded()
	s.unrecorded.Failed(s.settler.Logger, acksUnrecorded, errUnrecorded, d.LogFields(nil))
	if !d.Event().Replayed {
		return true
	}
	err := s.settler.GiveUp(&d, event.Permanent(errUnrecorded))
	if err != nil {
		s.settler.Logger.Error("Cannot give up an event; it is delivered again", delivery.Loggable(err), d.LogFields(nil))
	}
	return err == nil
}

// compareNames logs an error if the consumer seems to have been renamed by accident. With a plain Watermill subscriber, Dedup stores
// inbox rows under the handler's name. With a pipeline's Subscriber, Dedup stores them under the subscriber's name. If only the handler's
// name has rows, old events would not be recognised as duplicates. compareNames must run before the first event gets a row.
func (s *Subscription) compareNames(ctx context.Context) {
	handler := message.HandlerNameFromCtx(ctx)
	if handler == s.config.Name || roster.ValidateConsumer(handler) != nil {
		return
	}
	ctx, cancel := postgres.Settling(ctx)
	defer cancel()
	settler, fields := s.settler, watermill.LogFields{"consumer": s.config.Name, "topic": s.topic}
	var renamed bool
	if err := postgres.QueryRow(ctx, settler.DB, postgres.Statement(renamedSQL, settler.Schema), handler, s.config.Name, s.topic).Scan(&renamed); err != nil {
		settler.Logger.Info("It is unknown whether the handler's name has inbox rows", fields.Add(watermill.LogFields{"error": err.Error()}))
	} else if renamed {
		settler.Logger.Error("The consumer seems renamed, so handled events can take effect again", fmt.Errorf(
			"the handler's name %q has inbox rows, and the subscriber's name %q has none: call Subscriber(%[1]q), "+
				`after "millrace adopt import" if the group had another name`, handler, s.config.Name), fields)
	}
}
