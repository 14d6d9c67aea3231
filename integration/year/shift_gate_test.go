//go:build gate

package year_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

// patience is how long a shift or a command may take on a busy machine.
const patience = time.Minute

// shift is a time in which the services run: they start, do all their work and stop. Between shifts nothing runs, so the clock can
// jump and a history plays the same way each time.
type shift struct {
	topic  string
	events int // written to the topic once the consumers have their partitions
	format int // of those events; the default is 1

	relayOnly bool
	absent    string             // a consumer that does not run
	releases  map[string]release // by consumer
}

// process is a service during a shift.
type process struct {
	*pipeline.Pipeline
	db        *database
	consumers []*consumer
}

func (w *world) work(s shift) {
	ctx, cancel := context.WithTimeout(w.t.Context(), patience)
	defer cancel()
	for _, topic := range w.db[shop].column("select distinct topic from millrace.outbox_status where state not in ('sent', 'discarded')") {
		w.broker.create(topic)
	}
	var running []*consumer
	for _, name := range consumers {
		if c := w.consumers[name]; c.deployed && !s.relayOnly && name != s.absent && (!needsKafka(name) || !w.onPostgres) {
			w.broker.create(c.topic)
			w.broker.create(c.topic + ".dlq")
			running = append(running, c)
		}
	}
	w.observe()
	before, logs := w.oracle.sight, watermill.NewCaptureLogger()
	w.serve(ctx, s, running, logs)

	complained := map[string]bool{}
	for _, entry := range logs.Captured()[watermill.ErrorLogLevel] {
		w.log("    logged: %s: %v %v", entry.Msg, entry.Err, entry.Fields)
		// These errors promise that no effect is duplicated, so they excuse nothing.
		if !strings.Contains(entry.Msg, "was restored") && !strings.Contains(entry.Msg, "was moved back") {
			complained[fmt.Sprint(entry.Fields["consumer_group"])] = true
		}
	}
	for _, c := range running {
		if c.name != loyalty || len(before.gained(loyalty, w.count("effect"))) > 0 { // it counts from an inbox row
			w.oracle.declared(c.name, c.topic, c.routes)
		}
	}
	w.readTopics(ctx)
	w.observe()
	w.oracle.provider.check(w.now)
	for _, c := range running {
		if c.paused {
			w.oracle.waited(c.name, before)
		}
		if c.name == prices {
			w.checkOrder(before)
		}
		w.oracle.ran(c.name, !c.paused && !s.releases[c.name].leavesEvents(), complained[c.name])
	}
}

func (w *world) readTopics(ctx context.Context) {
	for _, id := range w.sentToLog() {
		w.oracle.logged(id)
	}
	for _, topic := range topics {
		for _, r := range w.broker.read(ctx, topic, w.now) {
			w.oracle.sent(r.eventID)
		}
	}
}

func (w *world) serve(ctx context.Context, s shift, running []*consumer, logger watermill.LoggerAdapter) {
	var stock *stockService
	if c := w.consumers[loyalty]; slices.Contains(running, c) {
		stock = w.newStockService(c, s.releases[loyalty], logger)
		defer stock.Close()
		start(ctx, loyalty, stock)
	}
	var processes []process
	for _, home := range homes {
		elsewhere := func(c *consumer) bool { return homeOf(c.name) != home || c.name == loyalty }
		p := process{db: w.db[home], consumers: slices.DeleteFunc(slices.Clone(running), elsewhere)}
		if home == peer && len(p.consumers) == 0 {
			continue
		}
		config := pipeline.Config{
			Brokers: w.broker.ListenAddrs(), ReplayInterval: 200 * time.Millisecond,
			Upkeep:     pipeline.UpkeepConfig{Mode: pipeline.UpkeepOff},
			Subscriber: kafka.SubscriberConfig{CommitInterval: 100 * time.Millisecond},
		}
		if w.onPostgres {
			config.Broker, config.Brokers = pipeline.Postgres, nil
		}
		p.Pipeline = must(pipeline.Open(ctx, w.address(home)+"&pool_max_conns=5", config, logger))
		defer p.Close()
		for _, c := range p.consumers {
			switch c.name {
			case prices:
				router := w.inAtLeastOnceMode(p.Pipeline, s.releases[prices], logger)
				defer router.Close()
				start(ctx, prices, router)
				if s.releases[prices].triage {
					p.consumers = append(p.consumers, &consumer{name: triage, topic: poisonTopic})
				}
			case shipping:
				router := c.onSubscriber(p.Pipeline, s.releases[shipping], logger)
				defer router.Close()
				start(ctx, shipping, router)
			default:
				check(c.mount(p.Pipeline, s.releases[c.name], w.oracle.provider.call))
			}
		}
		start(ctx, home, p)
		processes = append(processes, p)
	}

	for _, p := range processes {
		await(ctx, func() string { return p.behind(ctx, w, false) })
	}
	w.write(s.topic, s.events, s.format)
	await(ctx, w.db[shop].unsent)
	if id := s.releases[prices].stuck; id != "" {
		w.setAside(ctx, id)
	}
	if stock != nil {
		await(ctx, func() string { return stock.behind(w.broker) })
	}
	for _, p := range processes {
		await(ctx, func() string { return p.behind(ctx, w, true) })
		for _, c := range p.consumers {
			if !c.paused && !s.releases[c.name].leavesEvents() {
				await(ctx, func() string {
					return some("parked for "+c.name, p.db.column("select event_id from millrace.inbox where consumer = $1 and state in ('parked', 'blocked')", c.name))
				})
			}
		}
		await(ctx, p.db.unsent) // the records of dead letters
		check(p.Close())
	}
}

func (d *database) unsent() string {
	return some("unsent", d.column("select event_id from millrace.outbox_status where state not in ('sent', 'discarded')"))
}

func start(ctx context.Context, name string, c testkit.Component) {
	ended := make(chan error, 1)
	go func() { ended <- c.Run(context.WithoutCancel(ctx)) }()
	select {
	case <-c.Running():
	case err := <-ended:
		fail(stepFailed, "%s does not start: %v", name, err)
	}
}

// behind names a consumer that lacks a partition or, with toEnd, has records left to read.
func (p process) behind(ctx context.Context, w *world, toEnd bool) string {
	for _, c := range p.consumers {
		stats, err := p.ConsumerStats()[c.name](ctx)
		ends := w.ends(c.topic)
		if err != nil || len(stats) < len(ends) {
			return fmt.Sprintf("%s has %d partitions: %v", c.name, len(stats), err)
		}
		for _, s := range stats {
			if end := ends[s.Partition]; toEnd && !c.paused && s.Handled < end {
				return fmt.Sprintf("%s stands at offset %d of %d in partition %d", c.name, s.Handled, end, s.Partition)
			}
		}
	}
	return ""
}

// ends returns the end of each partition. The log in PostgreSQL counts as one partition.
func (w *world) ends(topic string) []int64 {
	ends := make([]int64, partitions)
	if w.onPostgres {
		check(w.db[shop].QueryRow("select millrace.log_end($1)", topic).Scan(&ends[0]))
		return ends[:1]
	}
	for _, p := range w.broker.PartitionInfos(topic) {
		ends[p.Partition] = p.HighWatermark
	}
	return ends
}

// await waits until left describes no more work. It asks less often the longer that takes, so that asking does not slow the work.
func await(ctx context.Context, left func() string) {
	began := time.Now()
	for work := left(); work != ""; work = left() {
		select {
		case <-time.After(10*time.Millisecond + time.Since(began)/4):
		case <-ctx.Done():
			fail(stepFailed, "after %s: %s", patience, work)
		}
	}
}

func some(what string, ids []string) string {
	if len(ids) == 0 {
		return ""
	}
	return fmt.Sprint(what, ": ", ids)
}

// consumer is what the team has deployed under a name.
type consumer struct {
	name     string
	topic    string // of its first deploy
	routes   bool   // it has a route for the second type too
	deployed bool
	paused   bool
}

var errBug = event.Permanent(errors.New("a bug"))

func (c *consumer) apply(ctx context.Context, tx *sql.Tx, id string) error {
	_, err := tx.ExecContext(ctx, "insert into effect values ($1, $2)", c.name, id)
	return err
}

// mount adds a consumer with routes to a process. Each of the shop's consumers takes another way through Millrace.
func (c *consumer) mount(p *pipeline.Pipeline, r release, call func(id, key string)) error {
	applyAll := func(ctx context.Context, tx *sql.Tx, items []handlers.Item[string]) error {
		for _, item := range items {
			if err := c.apply(ctx, tx, item.Value); err != nil {
				return err
			}
		}
		return nil
	}
	route := func(eventType string) handlers.Route {
		declared := declaration(c.topic, eventType, "", 2)
		if r.firstFormatOnly {
			declared = declaration(c.topic, eventType, "", 1)
		}
		switch {
		case r.faulty && eventType == secondType:
			return declared.On(func(context.Context, *sql.Tx, string) error { return errBug })
		case c.name == search:
			return declared.OnSlice(applyAll)
		case c.name == mail:
			return handlers.Call(declared, "send",
				func(_ context.Context, key, id string) (string, error) { call(id, key); return id, nil },
				func(ctx context.Context, tx *sql.Tx, _, result string) error { return c.apply(ctx, tx, result) })
		}
		return declared.On(c.apply)
	}
	routes := []handlers.Route{route(firstType)}
	if c.routes && !r.firstTypeOnly {
		routes = append(routes, route(secondType))
	}
	var config handlers.ConsumerConfig
	if c.name == billing {
		config.Batch = 4
	}
	return p.Consume(c.name, config, routes...)
}

// declaration declares the events of one customer. Their payload is their id.
func declaration(topic, eventType, customer string, format int) handlers.Event[string] {
	e := handlers.Event[string]{Topic: topic, Type: eventType, Version: format, Aggregate: topic, AggregateID: func(string) string { return customer }}
	if format == 2 {
		e.Upcasters = map[int]func([]byte) ([]byte, error){1: func(payload []byte) ([]byte, error) { return payload, nil }}
	}
	return e
}

// write commits events of both types and of several customers.
func (w *world) write(topic string, events, format int) {
	if events == 0 {
		return
	}
	w.broker.create(topic)
	publisher := must(outbox.NewContextPublisher(outbox.PublisherConfig{}, nil))
	check(outbox.JoinTx(w.t.Context(), w.db[shop].DB, func(ctx context.Context, _ *sql.Tx) error {
		for range events {
			n := len(w.oracle.events)
			e := &fact{id: eventID(n), topic: topic, second: n%2 == 1, customer: customers[n%len(customers)], written: w.now}
			eventType := firstType
			if e.second {
				eventType = secondType
			}
			declared := declaration(topic, eventType, e.customer, format)
			if topic == offers {
				declared.Aggregate, declared.AggregateID = "", nil
			}
			if err := declared.Publish(ctx, publisher, e.id, event.WithID(e.id)); err != nil {
				return err
			}
			w.oracle.wrote(e)
		}
		return nil
	}))
}

func eventID(n int) string { return fmt.Sprintf("event-%03d", n) }

func sorted[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }
