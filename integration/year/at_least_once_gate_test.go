//go:build gate

package year_test

import (
	"context"
	"errors"
	"strings"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	wmiddleware "github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/pipeline"
)

// prices is in at-least-once mode, and the events of its topic have no keys. Its faulty release fails after the effect, so the oracle also
// counts the poisoned events. The table unread_poison lists those that only PostgreSQL has, until triage reads them. A restore takes
// that table back too.
const (
	prices, triage      = "prices", "triage"
	offers, poisonTopic = "offers", "poison"
)

// payloadID is SQL for the event that a row has the payload of.
const payloadID = `btrim(encode(payload, 'escape'), '"')`

var errStuck = errors.New("a bug that PoisonQueue leaves alone")

// inAtLeastOnceMode returns the router of prices.
func (w *world) inAtLeastOnceMode(p *pipeline.Pipeline, r release, logger watermill.LoggerAdapter) *message.Router {
	w.broker.create(poisonTopic)
	db, config, router := w.db[shop], handlers.ConsumerConfig{NoTransaction: true}, message.NewDefaultRouter(logger)
	router.AddMiddleware(must(wmiddleware.PoisonQueueWithFilter(p.Publisher(), poisonTopic, func(err error) bool { return errors.Is(err, errBug) })))
	router.AddConsumerHandler(prices, w.consumers[prices].topic, must(p.SubscriberWith(prices, config)), func(msg *message.Message) error {
		if msg.UUID == r.stuck {
			return errStuck
		}
		fails := r.faulty && msg.Metadata[event.TypeKey] == secondType
		_, err := db.Exec("with e as (insert into effect values ($1, $2)) insert into unread_poison select $2 where $3", prices, msg.UUID, fails && w.onPostgres)
		if err == nil && fails {
			return errBug
		}
		return err
	})
	if r.triage {
		router.AddConsumerHandler(triage, poisonTopic, must(p.SubscriberWith(triage, config)), func(msg *message.Message) error {
			_, err := db.Exec("delete from unread_poison where event_id = $1", msg.UUID)
			return err
		})
	}
	return router
}

// triage reads the poison topic for one shift, as retention advises. That must reach every unread message, unless the refill is refused.
func (w *world) triage() {
	if !w.consumers[prices].deployed {
		return
	}
	reader := &consumer{name: triage, topic: poisonTopic}
	read := func() (unread []string) {
		w.work(shift{releases: map[string]release{prices: {triage: true}}})
		return w.db[shop].column("table unread_poison")
	}
	if len(read()) > 0 && w.refill("refill", reader) != refused {
		if unread := read(); len(unread) > 0 {
			fail(silentFault, "the reader of the poison topic did not get %v", unread)
		}
	}
	w.forget(reader)
}

func (w *world) giveUpPoison() {
	w.millrace(shop, "retention forget-topic %s --override --reason year", poisonTopic)
	must(w.db[shop].Exec("delete from unread_poison"))
}

// getStuck writes events, of which prices nacks one until the operator sets it aside.
func (w *world) getStuck(c *consumer, events int) {
	if !c.deployed || c.paused {
		return
	}
	w.work(shift{})                         // so that no refill blocks the event
	id := eventID(len(w.oracle.events) | 1) // the next of the second type
	w.work(shift{topic: c.topic, events: max(events, 2), releases: map[string]release{prices: {stuck: id}}})
	w.oracle.failed(prices, []string{id})
}

func (w *world) setAside(ctx context.Context, id string) {
	await(ctx, func() string {
		if out, _ := w.millrace(shop, "dlq list --json"); !strings.Contains(out, id) {
			return "no list names the stuck " + id
		}
		return ""
	})
	if out, code := w.millrace(shop, "dlq set-aside %s --reason year", id); code != 0 {
		fail(stepFailed, "%s was not set aside: exit %d: %s", id, code, out)
	}
}

// eraseByID erases a customer's offers, which have no aggregate. Only their poison copies may be left by now.
func (w *world) eraseByID(customer string) {
	var ids []string
	for _, e := range w.oracle.events {
		if e.topic == offers && e.customer == customer {
			ids = append(ids, e.id)
		}
	}
	if len(ids) > 0 {
		w.millrace(shop, "erase --event %s --discard --reason year --yes", strings.Join(ids, " --event "))
		must(w.db[shop].Exec("delete from unread_poison where event_id = any($1)", ids))
		w.checkPayloads(ids...)
	}
}

// checkPayloads checks the second rule for poison messages, and the sixth rule.
func (w *world) checkPayloads(erased ...string) {
	db := w.db[shop]
	if lost := db.column("table unread_poison except select "+payloadID+" from millrace.outbox where topic = $1", poisonTopic); len(lost) > 0 {
		fail(earlyDelete, "nobody has read the poison messages of %v", lost)
	}
	if stored := db.column(`select event_id from (select event_id, payload from millrace.outbox union all select event_id, payload from millrace.inbox) r
		where `+payloadID+` in (select event_id from millrace.erased_event union select unnest($1::text[]))`, erased); len(stored) > 0 {
		fail(erasedStays, "in the rows of %v", stored)
	}
}

// checkOrder follows a shift of prices, and checks the seventh rule.
func (w *world) checkOrder(before sight) {
	earlier, fromTopic := 0, ""
	for p, n := range before.effects {
		if p.consumer == prices {
			earlier += n
		}
	}
	for _, id := range w.db[shop].column("select event_id from effect where consumer = $1 order by n offset $2", prices, earlier) {
		if p := (pair{prices, id}); before.waiting[p] == 0 {
			fromTopic = id
		} else if before.effects[p] > 0 && fromTopic != "" {
			fail(overtaken, "%s has overtaken %s", fromTopic, id)
		}
	}
}
