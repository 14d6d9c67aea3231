//go:build gate

package move_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// probes run one after the other on each stack. They only observe: compare_gate_test.go has what may differ.
var probes = []func(*billing){
	(*billing).probeMessage, (*billing).probeUUIDs, (*billing).probePayloads, (*billing).probeMetadata, (*billing).probeOrder,
	(*billing).probeFailure, (*billing).probeDuplicate, (*billing).probeIsolation, (*billing).probeReturned, (*billing).probePanic,
	(*billing).probePool, (*billing).probeGoroutines, (*billing).probeIgnoredRefusal, (*billing).probeShutdown,
}

var errNotYet = errors.New("not yet")

// view is one aspect of a sighting.
type view func(sighting) string

func uuidOf(s sighting) string {
	if s.msg.UUID == s.msg.Metadata[event.IDKey] && s.msg.UUID != "" {
		return "the event_id"
	}
	return strconv.Quote(s.msg.UUID)
}

func payloadOf(s sighting) string { return strconv.Quote(string(s.msg.Payload)) }
func labelOf(s sighting) string   { return s.msg.Metadata[labelKey] }
func resultOf(s sighting) string  { return s.result }

func keysOf(s sighting) string {
	return strings.Join(slices.Sorted(maps.Keys(s.msg.Metadata)), " ")
}

func valuesOf(keys ...string) view {
	return func(s sighting) string {
		var values []string
		for _, key := range keys {
			values = append(values, strconv.Quote(s.msg.Metadata[key]))
		}
		return strings.Join(values, " ")
	}
}

func recordKeyOf(s sighting) string {
	if key, ok := wkafka.MessageKeyFromCtx(s.msg.Context()); ok {
		return string(key)
	}
	return "none"
}

// look notes how each observer has seen the messages of these labels.
func (b *billing) look(what string, by []observer, as view, labels ...string) {
	for _, o := range by {
		var views []string
		for _, s := range b.seen(o, labels...) {
			views = append(views, as(s))
		}
		b.note(what, o, cmp.Or(strings.Join(views, ", "), "nothing"))
	}
}

func (b *billing) note(what string, by observer, text string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.observed[observation{what, by}] = text
}

func (b *billing) probeMessage() {
	b.deliver(labelled("plain"))
	b.look("a UUID", everybody, uuidOf, "plain")
	b.look("the keys of the metadata", everybody, keysOf, "plain")
	b.look("watermill-kafka's MessageKeyFromCtx", everybody, recordKeyOf, "plain")
	b.look("the handler's name", inService, func(s sighting) string { return message.HandlerNameFromCtx(s.msg.Context()) }, "plain")
	b.look("the topic in the context", everybody, func(s sighting) string {
		return strings.ReplaceAll(message.SubscribeTopicFromCtx(s.msg.Context()), b.orders, "orders")
	}, "plain")
	b.look("the deadline", everybody, func(s sighting) string {
		if s.timeLeft == 0 {
			return "none"
		}
		return s.timeLeft.Round(30 * time.Second).String()
	}, "plain")
}

func (b *billing) probeUUIDs() {
	empty := labelled("empty UUID")
	empty.UUID = ""
	b.on("split", func(msg *message.Message, _ int) ([]*message.Message, error) {
		part := msg.Copy()
		part.Metadata.Set(labelKey, "part")
		return nil, b.publish(msg.Context(), b.invoices, part, part.Copy())
	})
	b.deliver(labelled("repeated"), labelled("repeated"), empty, labelled("split"))
	b.look("a repeated UUID", everybody, uuidOf, "repeated")
	b.look("an empty UUID", everybody, uuidOf, "empty UUID")
	b.look("the UUIDs of copies that a handler publishes", only(downstream), uuidOf, "part")
}

func (b *billing) probePayloads() {
	var messages []*message.Message
	for _, payload := range [][]byte{[]byte(`{"b": 1.0,  "a": 2}`), {0, 0xff, '\n'}, {}, nil} {
		msg := labelled("payload")
		msg.Payload = payload
		messages = append(messages, msg)
	}
	b.deliver(messages...)
	b.look("payloads", everybody, payloadOf, "payload")
	b.look("whether payloads are nil", everybody, func(s sighting) string { return fmt.Sprint(s.msg.Payload == nil) }, "payload")
}

func (b *billing) probeMetadata() {
	b.deliver(labelled("metadata", "Name", " Zoë\n", "empty", "", "correlation_id", "request 1"))
	b.look("the values of the metadata", everybody, valuesOf("Name", "empty", "correlation_id", "order_id"), "metadata")
	for what, msg := range map[string]*message.Message{
		"an aggregate_id alone":    labelled("refused", "aggregate_id", "7"),
		"U+0000 in the metadata":   labelled("refused", "name", "\x00"),
		"a repeated event_id":      labelled("refused", "event_id", "1"),
		"an event_version of text": labelled("refused", "event_version", "v1"),
	} {
		err := errors.Join(b.publish(b.t.Context(), b.orders, msg), b.publish(b.t.Context(), b.orders, msg))
		b.note(what, writer, map[bool]string{true: "accepted", false: "refused"}[err == nil])
	}
}

// probeOrder lets a1 fail until an event of another key has overtaken it, or for more deliveries than that needs.
func (b *billing) probeOrder() {
	b.deliver(labelled("1"), labelled("2"), labelled("3"))
	b.look("the order of one key", everybody, labelOf, "1", "2", "3")

	b.on("a1", func(*message.Message, int) ([]*message.Message, error) {
		if len(b.seen(handler, "b1")) == 0 && len(b.seen(front, "a1")) < 6 {
			return nil, errNotYet
		}
		return nil, nil
	})
	require.NoError(b.t, b.publish(b.t.Context(), b.orders, labelled("a1"), labelled("a2")))
	b.await(downstream, "a2") // the relay keeps no order between keys
	require.NoError(b.t, b.publish(b.t.Context(), b.orders, labelled("b1", "order_id", "8")))
	b.await(handler, "b1")
	b.deliver()
	for _, o := range []observer{behind, handler, downstream} {
		var handled []string
		for _, s := range b.seen(o, "a1", "a2", "b1") {
			if s.result == "nil" {
				handled = append(handled, labelOf(s))
			}
		}
		b.note("the successes after a1 has kept failing", o, strings.Join(handled, ", "))
	}
	b.look("the deliveries of a2, which waits for a1", inService, resultOf, "a2")
}

func (b *billing) probeFailure() {
	b.on("fails", func(msg *message.Message, call int) ([]*message.Message, error) {
		msg.Metadata.Set("tried", strconv.Itoa(call))
		err := errors.Join(b.writeInvoice(msg), b.publish(msg.Context(), b.invoices, labelled("announced")))
		if err == nil && call <= 2 {
			err = errNotYet
		}
		return nil, err
	})
	b.on("nacks", func(msg *message.Message, call int) ([]*message.Message, error) {
		if call == 1 {
			msg.Nack()
		}
		return nil, nil
	})
	b.deliver(labelled("fails"), labelled("nacks"))
	b.look("two failures and a success", inService, resultOf, "fails")
	b.look("metadata that a failed attempt has set", inside, valuesOf("tried"), "fails")
	b.look("the events that three attempts have published", only(downstream), labelOf, "announced")
	b.countInvoices("the rows that three attempts have written", "fails")
	b.look("a nack and a success", inService, resultOf, "nacks")
}

func (b *billing) writeInvoice(msg *message.Message) error {
	return b.inTx(msg.Context(), sql.LevelDefault, func(ctx context.Context, tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, "insert into invoice values ($1)", msg.Metadata[labelKey])
		return err
	})
}

func (b *billing) countInvoices(what, label string) {
	b.note(what, database, testkit.Scan[string](b.t, b.db, "select count(*) from invoice where label = $1", label))
}

// probeDuplicate repeats a record, as a forwarder or a relay does after a crash. On PostgreSQL alone, a relay cannot repeat one.
func (b *billing) probeDuplicate() {
	b.deliver(labelled("twice"))
	if b.alone == nil {
		records := testkit.ReadTopic(b.t, b.orders)
		first := records[slices.IndexFunc(records, func(r *kgo.Record) bool { return string(r.Value) == "twice" })]
		testkit.Produce(b.t, &kgo.Record{Topic: b.orders, Key: first.Key, Value: first.Value, Headers: first.Headers})
	}
	b.deliver()
	b.look("a record that was sent twice", everybody, labelOf, "twice")
}

func (b *billing) probeIsolation() {
	b.on("isolation", func(msg *message.Message, _ int) ([]*message.Message, error) {
		for _, level := range []sql.IsolationLevel{sql.LevelDefault, sql.LevelReadCommitted, sql.LevelRepeatableRead} {
			var got string
			err := b.inTx(msg.Context(), level, func(ctx context.Context, tx *sql.Tx) error {
				return tx.QueryRowContext(ctx, "show transaction_isolation").Scan(&got)
			})
			b.note("a transaction at the level "+level.String(), handler, outcome(got, err, "Isolation"))
		}
		if err := b.writeInvoice(msg); err != nil {
			return nil, err
		}
		var visible string
		err := b.db.QueryRowContext(msg.Context(), "select count(*) from invoice where label = 'isolation'").Scan(&visible)
		b.note("its own new rows, read through the pool", handler, visible)
		return nil, err
	})
	b.deliver(labelled("isolation"))
}

func (b *billing) probeReturned() {
	b.on("returns", func(*message.Message, int) ([]*message.Message, error) {
		return []*message.Message{labelled("returned", "order_id", "8")}, nil
	})
	b.on("publishes", func(msg *message.Message, _ int) ([]*message.Message, error) {
		return nil, b.publish(msg.Context(), b.invoices, labelled("published", "order_id", "8"))
	})
	b.deliver(labelled("returns"), labelled("publishes"))
	b.look("the number of returned messages", inService, func(s sighting) string { return strconv.Itoa(s.returned) }, "returns")
	for _, label := range []string{"returned", "published"} {
		b.await(downstream, label)
		b.look("the UUID of a "+label+" message", only(downstream), uuidOf, label)
		b.look("the payload of a "+label+" message", only(downstream), payloadOf, label)
		b.look("the metadata of a "+label+" message", only(downstream), keysOf, label)
		b.look("the key of a "+label+" message of order 8", only(downstream), recordKeyOf, label)
	}
}

func (b *billing) probePanic() {
	b.on("panics", func(_ *message.Message, call int) ([]*message.Message, error) {
		if call == 1 {
			panic("not yet")
		}
		return nil, nil
	})
	b.deliver(labelled("panics"))
	b.look("a panic and a success", inService, resultOf, "panics")
}

// probePool publishes outside its transaction, and fails twice.
func (b *billing) probePool() {
	b.on("uses the pool", func(msg *message.Message, call int) ([]*message.Message, error) {
		err := b.publishOn(msg.Context(), b.db, b.invoices, labelled("on the pool"))
		if err == nil && call <= 2 {
			err = errNotYet
		}
		return nil, err
	})
	b.deliver(labelled("uses the pool"))
	b.look("the events that three attempts have published on the pool", only(downstream), labelOf, "on the pool")
}

// probeGoroutines writes from a second goroutine while the first is in a transaction, and again afterwards.
func (b *billing) probeGoroutines() {
	b.on("goroutines", func(msg *message.Message, _ int) ([]*message.Message, error) {
		write := func(when string) {
			var other errgroup.Group
			other.Go(func() error { return b.writeInvoice(msg) })
			b.note("a goroutine's transaction "+when, handler, outcome("written", other.Wait(), "goroutine"))
		}
		err := b.inTx(msg.Context(), sql.LevelDefault, func(context.Context, *sql.Tx) error {
			write("beside another")
			return nil
		})
		write("after another")
		return nil, err
	})
	b.deliver(labelled("goroutines"))
}

// probeIgnoredRefusal publishes a message with reserved metadata, and continues whatever the result is.
func (b *billing) probeIgnoredRefusal() {
	b.on("ignores", func(msg *message.Message, _ int) ([]*message.Message, error) {
		err := b.publish(msg.Context(), b.invoices, labelled("ignored", "aggregate_id", "7"))
		b.note("an aggregate_id alone", handler, outcome("accepted", err, "aggregate_type"))
		return nil, b.writeInvoice(msg)
	})
	b.deliver(labelled("ignores"))
	b.countInvoices("the rows of a handler that has ignored the result of Publish", "ignores")
	b.note("the events of a handler that has ignored the result of Publish", downstream, strconv.Itoa(len(b.seen(downstream, "ignored"))))
}

// outcome returns success, or else describes err. An error that does not name the cause is returned whole.
func outcome(success string, err error, cause string) string {
	switch {
	case err == nil:
		return success
	case strings.Contains(err.Error(), cause):
		return "an error that names " + cause
	}
	return err.Error()
}

// probeShutdown stops the service while its handler runs. That handler waits until it can tell.
func (b *billing) probeShutdown() {
	b.on("running", func(msg *message.Message, call int) ([]*message.Message, error) {
		ctx := msg.Context()
		if call == 1 {
			select {
			case <-ctx.Done():
			case <-event.Stopping(ctx):
			}
			b.note("its context at a shutdown", handler, map[bool]string{true: "continues", false: "is cancelled"}[ctx.Err() == nil])
		}
		return nil, b.writeInvoice(msg)
	})
	require.NoError(b.t, b.publish(b.t.Context(), b.orders, labelled("running")))
	b.await(handler, "running")
	b.deliverUnhandled()
	b.stop()
	b.start()
	b.deliver()
	b.look("an event that runs at a shutdown", inService, resultOf, "running")
	b.countInvoices("the rows of that event", "running")
	b.look("an event that waits at a shutdown", inService, resultOf, "waiting")
}

// deliverUnhandled puts an event behind the running one. Watermill's forwarder sends a row again if it stops before it has stored its
// offset. It stores that before it reads further rows, so the second event is there only to wait for that.
func (b *billing) deliverUnhandled() {
	for _, label := range []string{"waiting", "further"} {
		require.NoError(b.t, b.publish(b.t.Context(), b.orders, labelled(label)))
		b.await(downstream, label)
	}
}
