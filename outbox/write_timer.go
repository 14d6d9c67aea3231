package outbox

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/followup"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/database/home"
	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/outbox/internal/timers"
)

// timerPoll is the longest pause between a relay's looks for timers. It matters only while the relay does not read the outbox,
// because each read tells it whether timers have changed.
const timerPoll = 30 * time.Second

// Schedule sets a timer in the transaction of the message's context. When the database's clock reaches at, a relay writes msg to
// the outbox. Until then, Move and Cancel find the timer by topic, event type and key. A waiting timer with the same three is
// replaced. The key has 1 to 255 bytes of UTF-8. handlers.Event has typed forms of these calls.
//
// If msg names an aggregate, the event takes that aggregate's next version when the timer fires, as NextVersion would return it. So
// give msg no version, and count the aggregate's other versions with NextVersion too. The timers of an aggregate fire in the order of
// their times, but a timer whose event the outbox refuses does not delay the later ones. A timer waits while another transaction has
// locked its aggregate.
//
// Schedule refuses a bad key, time or message with event.ErrInvalid, and the transaction stays usable. If the outbox refuses the
// event later, for example for a used event_id, the relay logs that and tries again, at least every five minutes.
func (p *ContextPublisher) Schedule(topic, key string, at time.Time, msg *message.Message) (err error) {
	if msg == nil {
		return fmt.Errorf("outbox: schedule: %w", invalidTimer("the message is nil"))
	}
	table, err := p.timers(msg.Context(), checkTimerKey(key), checkTimerTime(at))
	if err != nil {
		return fmt.Errorf("outbox: schedule: %w", err)
	}
	own := msg
	msg = msg.CopyWithContext()
	defer followup.HandBack([]*message.Message{own}, []*message.Message{msg})
	if msg.Metadata[event.AggregateTypeKey] != "" {
		if version := msg.Metadata[event.AggregateVersionKey]; version != "" && !unnumbered(msg) {
			return fmt.Errorf("outbox: schedule: %w", invalidTimer("the event has %s %s: leave it out, because a timer takes its version when it fires",
				event.AggregateVersionKey, clip(version)))
		}
		msg.Metadata[event.AggregateVersionKey] = longestVersion // for the check of the size
	}
	messages, err := followup.Unwritten(table.Tx, table.Schema, completed(table.Tx, topic, []*message.Message{msg}))
	if err != nil {
		return fmt.Errorf("outbox: schedule: %w", err)
	}
	if len(messages) == 0 { // the timer of the handled event's first effect has fired
		return nil
	}
	messages, steps := p.writer.startSteps(topic, messages)
	defer func() { endSteps(steps, nil, err) }()
	checked, err := newInsertion(topic, messages, parseStrictly, p.writer.config.MaxRecordBytes)
	if err != nil {
		return fmt.Errorf("outbox: schedule: %w", err)
	}
	if !checked.rows[0].DeliverAt.IsZero() {
		return fmt.Errorf("outbox: schedule: %w", invalidTimer("the event has %s or a delay: give only the timer a time", event.DeliverAtKey))
	}
	if err := table.Schedule(msg.Context(), key, at, checked.rows[0]); err != nil {
		return fmt.Errorf("outbox: schedule: %w", outboxdb.Explain(err))
	}
	return nil
}

// Move gives a waiting timer another time, in the transaction of ctx. It returns false if there is no such timer, like Cancel.
func (p *ContextPublisher) Move(ctx context.Context, topic, eventType, key string, to time.Time) (inTime bool, err error) {
	table, err := p.timers(ctx, naming.ValidateTopic(topic), checkTimerKey(key), checkTimerTime(to))
	if err == nil {
		inTime, err = table.Move(ctx, topic, eventType, key, to)
	}
	if err != nil {
		return false, fmt.Errorf("outbox: move timer: %w", outboxdb.Explain(err))
	}
	return inTime, nil
}

// Cancel removes a waiting timer, in the transaction of ctx. If it returns true and the transaction commits, the timer's event is
// never written, even if its time has passed. It returns false if the timer has fired, was cancelled, or was never set.
//
// If the timer is firing, Cancel waits for the outcome. Above read committed, a timer that has fired since the transaction began is
// a serialization failure; repeat the transaction, as JoinTx does.
func (p *ContextPublisher) Cancel(ctx context.Context, topic, eventType, key string) (inTime bool, err error) {
	table, err := p.timers(ctx, naming.ValidateTopic(topic), checkTimerKey(key))
	if err == nil {
		inTime, err = table.Cancel(ctx, topic, eventType, key)
	}
	if err != nil {
		return false, fmt.Errorf("outbox: cancel timer: %w", outboxdb.Explain(err))
	}
	return inTime, nil
}

// timers returns the table in the transaction of ctx, unless the caller has found problems with its arguments.
func (p *ContextPublisher) timers(ctx context.Context, problems ...error) (timers.Table, error) {
	tx := txcontext.From(ctx)
	if !tx.Exists() {
		return timers.Table{}, txcontext.Missing(ctx, fmt.Errorf("%w in the context", ErrNoTx))
	}
	if err := home.Check(ctx, p, tx); err != nil {
		return timers.Table{}, err
	}
	return timers.Table{Tx: tx, Schema: p.writer.config.Schema}, event.Permanent(errors.Join(problems...))
}

// fireTimers fires timers in the background, until ctx ends or Close is called. wait returns after that.
func (s *Subscriber) fireTimers(ctx context.Context) (wait func()) {
	var firing sync.WaitGroup
	firing.Go(func() {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(s.closed, cancel)()
		s.timers.Run(ctx)
	})
	return firing.Wait
}

// fireDueTimers fires the timers that are due. A role without the privileges for timers can still relay.
func (s *Subscriber) fireDueTimers(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.closed, cancel)()
	switch err := s.timers.RunOnce(ctx); {
	case timers.NotSetUp(err):
		s.logger.Error("Timers cannot be fired", err, nil)
	case err != nil && ctx.Err() == nil:
		return fmt.Errorf("outbox: %w", err)
	}
	return nil
}

func checkTimerKey(key string) error {
	if key == "" || len(key) > outboxdb.MaxColumnLength || !postgres.IsText(key) {
		return invalidTimer("the timer's key %q must have 1 to %d bytes of UTF-8 without U+0000", clip(key), outboxdb.MaxColumnLength)
	}
	return nil
}

func checkTimerTime(at time.Time) error {
	if year := at.UTC().Year(); year < 1970 || year > 9999 { // the zero time is a forgotten field rather than "now"
		return invalidTimer("the timer's time %s is not between the years 1970 and 9999", at.Format(time.RFC3339))
	}
	return nil
}

func invalidTimer(format string, args ...any) error {
	return event.Permanent(fmt.Errorf("%w: %s", event.ErrInvalid, fmt.Sprintf(format, args...)))
}
