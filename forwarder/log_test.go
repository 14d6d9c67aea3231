package forwarder_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
)

// about returns the lines about an event that begin with text.
func about(log *testkit.Log, text, id string) []testkit.Line {
	return slices.DeleteFunc(log.Lines("^"+text), func(line testkit.Line) bool { return line.Fields["event_id"] != id })
}

// No log line contains an event's content, at any level and after any failure.
func TestLogsNameTheEventAndItsErrorsAndNothingOfItsContent(t *testing.T) {
	t.Parallel()
	const canary = "canary-4711"
	db := testkit.Migrated(t)
	tries := 0
	publisher := &recorder{refuse: func(_ string, msg *message.Message) error {
		if msg.Metadata[event.IDKey] != "refused" {
			return nil
		}
		tries++
		return event.Permanent(event.Classify(fmt.Errorf("refused the %dth time", tries), "refused"))
	}}
	config := quick()
	config.MaxAttempts = 3
	logger := &testkit.Log{Verbose: true}
	runLogged(t, db, publisher, newConfig(config), logger)

	refused := event.New("x", []byte(canary), event.WithID("refused"), event.Aggregate("order", "1", 1))
	refused.Metadata["private"] = canary
	refused.Metadata[event.TraceparentKey] = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
	behind := event.New("x", []byte(canary), event.WithID("behind"), event.Aggregate("order", "1", 2))
	tx, err := db.Begin() // publish would not store the metadata
	require.NoError(t, err)
	writer, err := outbox.NewPublisher(tx, outbox.PublisherConfig{}, logger)
	require.NoError(t, err)
	require.NoError(t, writer.Publish("orders", refused, behind))
	require.NoError(t, tx.Commit())
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, payload, metadata) values ('undecodable', 'orders', $1, $2::text::jsonb)`,
		[]byte(canary), `{"private": {"`+canary+`": ["`+canary+`"]}}`)
	isParked(t, db, "refused", "quarantined")
	isParked(t, db, "undecodable", "quarantined")
	isParked(t, db, "behind", "blocked")
	eventually(t, func() bool {
		return len(about(logger, "An event is quarantined", "refused"))+len(about(logger, "An event is quarantined", "undecodable")) == 2
	}, "nothing is logged")

	parked := about(logger, "An event was refused and is parked", "refused")
	require.Len(t, parked, 2)
	for _, line := range append(parked, about(logger, "An event is quarantined", "refused")...) {
		require.Equal(t, watermill.ErrorLogLevel, line.Level)
		require.Equal(t, []any{"order/1", "4bf92f3577b34da6a3ce929d0e0e4736"}, []any{line.Fields["aggregate"], line.Fields["trace_id"]})
		require.Equal(t, []any{"orders", "publish", "refused the 1th time"},
			[]any{line.Fields["topic"], line.Fields["stage"], line.Fields["first_error"]})
	}
	require.Contains(t, parked[1].Text, "refused the 2th time")
	quarantined := about(logger, "An event is quarantined", "undecodable")[0]
	require.Equal(t, []any{"orders", "decode", "undecodable"},
		[]any{quarantined.Fields["topic"], quarantined.Fields["stage"], quarantined.Fields["error_class"]})
	require.NotContains(t, logger.String(), canary)
	require.NotContains(t, testkit.Scan[string](t, db, `select coalesce(string_agg(p::text, ''), '') from millrace.outbox_parked p`), canary)
}

// An outage is logged once, not once for each event.
func TestAnOutageIsNotLoggedEventByEvent(t *testing.T) {
	t.Parallel()
	const canary = "canary-4711"
	db := testkit.Migrated(t)
	publisher := &recorder{refuse: func(string, *message.Message) error { return errors.New("away") }}
	logger := &testkit.Log{Verbose: true}
	f := runLogged(t, db, publisher, newConfig(quick()), logger)
	publish(t, db, "orders", event.New("x", []byte(canary), event.Aggregate("order", "1", 1)), event.New("x", []byte(canary), event.Aggregate("order", "2", 1)))
	eventually(t, func() bool { return f.Stats().Failed > 5 }, "no failures")
	require.NotContains(t, logger.String(), canary)
	require.Len(t, logger.Errors(""), 1)
}

// While the broker is away the relay neither gives up nor floods the log.
func TestOutageIsLoggedWhenItBeginsAndWhenItEnds(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	broker := &recorder{refuse: func(string, *message.Message) error { return errors.New("broker is away") }}
	log := &testkit.Log{}
	config := quick()
	runLogged(t, db, broker, newConfig(config), log)
	publish(t, db, "orders", orderEvent(1, 1))
	outage := func(line string) (n int) {
		for _, l := range log.Texts("") {
			if l == line {
				n++
			}
		}
		return n
	}
	const begins = "Events could not be sent; trying again until they can: broker is away"
	eventually(t, func() bool { return outage(begins) == 1 }, "not logged")
	testkit.Never(t, func() bool { return outage(begins) > 1 }, 300*time.Millisecond, instant)
	broker.set(nil)
	settled(t, db)
	eventually(t, func() bool { return outage("Events are being sent again") == 1 }, "not logged")
	for _, line := range log.Texts("") {
		require.NotContains(t, line, "version", "a payload")
	}
}
