package atleastonce

// This file decides what follows when the router nacks an event. By default, the subscriber gets that nack and
// delivers the event again, as with plain Watermill. The event is retried, parked or given up only if the consumer has Park, if the
// handler's error is permanent, if its success has come too late, or if an operator has set the event aside or replayed it.

import (
	"errors"
	"fmt"
	"strings"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/delivery/stucknote"
	"github.com/millrace-go/millrace/internal/format/suggest"
)

// ParkForADay is the setting that log lines recommend. They must not recommend an empty Park: that has no rounds, so a short outage would
// make dead letters.
const ParkForADay = "Park: &middleware.Park{For: 24 * time.Hour}"

const (
	shardsSQL = `select count(shard) from {{schema}}.outbox_shard`
	classSQL  = `select coalesce(error_class, '') from {{schema}}.inbox where consumer = (select $1::text) and event_id = $2::text`
)

// nackRule decides about the nacks of one subscription.
type nackRule struct {
	table inboxTable
	parks bool // Config.Parks
}

// errorForCore takes the error of a handler. It returns the error with which the core is to retry, park or give up the event, or nil if the
// subscriber must get the nack. setAside means that an operator has asked to make the event a dead letter.
func (r *nackRule) errorForCore(d *delivery.Delivery, err error, setAside bool) error {
	isRetriedAndParked := r.parks && !setAside
	switch {
	case endsRound(err, setAside):
		return fmt.Errorf("%w. Nothing was rolled back, so look for the event's effects before you replay it", err)
	case event.IsPermanent(err), delivery.IsStop(d.Context(), err), isRetriedAndParked:
		return err
	case setAside, r.wasSetAside(d): // if the replay of such an event fails too, it must not block its key again
		return delivery.SetAside(err)
	case d.Row().Deaths > 0 && !delivery.Stopping(d.Context()): // the same holds for any other replay, because its partition may be waiting
		return event.Permanent(errors.New(delivery.Describe(err)))
	}
	return nil
}

// endsRound reports whether the handler has succeeded too late. It may only be slow, and another attempt would duplicate its effects.
func endsRound(err error, setAside bool) bool {
	return errors.Is(err, failure.ErrLateSuccess) && !setAside
}

// passOn nacks the subscriber's message, which uses up no attempt. From time to time, it logs that the event keeps failing.
func (r *nackRule) passOn(d *delivery.Delivery, err error) {
	d.LogRepeats(r.table.logger, r.table.db, func() string { return r.advice(d, err) })
	d.NoteNack()
	d.Message.Nack()
}

// wasSetAside reports whether the delivery replays an event that was set aside.
func (r *nackRule) wasSetAside(d *delivery.Delivery) bool {
	if d.Row().Deaths == 0 { // this is no replay of a dead letter
		return false
	}
	ctx, cancel := postgres.Settling(d.Context())
	defer cancel()
	var class string
	if err := postgres.QueryRow(ctx, r.table.db, r.table.statement(classSQL), d.Event().Consumer, d.ID()).Scan(&class); err != nil {
		r.table.logger.Debug("Cannot read the class of a replayed event", watermill.LogFields{"error": delivery.Describe(err)})
	}
	return class == delivery.ClassSetAside
}

// advice returns the text for the log line about an event that the router keeps nacking: the cause, and what an operator can do.
func (r *nackRule) advice(d *delivery.Delivery, cause error) string {
	text := fmt.Sprintf("%s; the event is delivered again without end, and later events wait. If another system is down, wait for it. "+
		"Otherwise fix the handler, or make it a dead letter with `millrace %s`. To retry such events for a day while other keys continue, set %s in the ConsumerConfig",
		delivery.Escape(delivery.Describe(cause), stucknote.MaxError), setAsideCommand(r.table.schema, d.Event().Consumer, d.ID()), ParkForADay)
	if errors.Is(cause, errRouterNacked) {
		text += ". Add the pipeline's Middleware to your router, so that stored errors have the handler's text"
	}
	ctx, cancel := postgres.Settling(d.Context())
	defer cancel()
	var shards int
	if err := postgres.QueryRow(ctx, r.table.db, r.table.statement(shardsSQL)).Scan(&shards); err != nil {
		r.table.logger.Debug("Cannot count the shards", watermill.LogFields{"error": delivery.Describe(err)})
	} else if shards > 1 {
		text += fmt.Sprintf(". A possible cause: this database has %d shards, which keep only the order of a key, so the event may have overtaken "+
			"one that it needs. A database with one shard keeps the order of a partition", shards)
	}
	return text
}

// setAsideCommand returns the arguments of millrace that set an event aside.
func setAsideCommand(schema, consumer, eventID string) string {
	flags := "--consumer " + suggest.ShellWord(consumer) + " --reason REASON"
	if schema != postgres.DefaultSchema {
		flags += " --schema " + suggest.ShellWord(schema)
	}
	if strings.HasPrefix(eventID, "-") { // without "--", the command would take this id for a flag
		return "dlq set-aside " + flags + " -- " + suggest.ShellWord(eventID)
	}
	return "dlq set-aside " + suggest.ShellWord(eventID) + " " + flags
}
