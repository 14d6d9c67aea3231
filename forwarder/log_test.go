package forwarder_test

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
)

// everything is a logger that stores the lines of all levels.
type everything struct {
	fields watermill.LogFields
	lines  *logLines
}

type logLines struct {
	mu    sync.Mutex
	lines []logLine
}

type logLine struct {
	level, text string
	fields      watermill.LogFields
}

func newEverything() everything { return everything{lines: &logLines{}} }

func (l everything) add(level, text string, fields watermill.LogFields) {
	l.lines.mu.Lock()
	defer l.lines.mu.Unlock()
	l.lines.lines = append(l.lines.lines, logLine{level, text, l.fields.Add(fields)})
}

func (l everything) Error(msg string, err error, fields watermill.LogFields) {
	l.add("error", msg+": "+err.Error(), fields)
}
func (l everything) Info(msg string, fields watermill.LogFields)  { l.add("info", msg, fields) }
func (l everything) Debug(msg string, fields watermill.LogFields) { l.add("debug", msg, fields) }
func (l everything) Trace(msg string, fields watermill.LogFields) { l.add("trace", msg, fields) }
func (l everything) With(fields watermill.LogFields) watermill.LoggerAdapter {
	return everything{l.fields.Add(fields), l.lines}
}

// about returns the lines about an event that begin with text.
func (l everything) about(text, id string) (lines []logLine) {
	l.lines.mu.Lock()
	defer l.lines.mu.Unlock()
	for _, line := range l.lines.lines {
		if strings.HasPrefix(line.text, text) && line.fields["event_id"] == id {
			lines = append(lines, line)
		}
	}
	return lines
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
	logger := newEverything()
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
		return len(logger.about("An event is quarantined", "refused"))+len(logger.about("An event is quarantined", "undecodable")) == 2
	}, "nothing is logged")

	parked := logger.about("An event was refused and is parked", "refused")
	require.Len(t, parked, 2)
	for _, line := range append(parked, logger.about("An event is quarantined", "refused")...) {
		require.Equal(t, "error", line.level)
		require.Equal(t, []any{"order/1", "4bf92f3577b34da6a3ce929d0e0e4736"}, []any{line.fields["aggregate"], line.fields["trace_id"]})
		require.Equal(t, []any{"orders", "publish", "refused the 1th time"},
			[]any{line.fields["topic"], line.fields["stage"], line.fields["first_error"]})
	}
	require.Contains(t, parked[1].text, "refused the 2th time")
	quarantined := logger.about("An event is quarantined", "undecodable")[0]
	require.Equal(t, []any{"orders", "decode", "undecodable"},
		[]any{quarantined.fields["topic"], quarantined.fields["stage"], quarantined.fields["error_class"]})
	logger.lines.mu.Lock()
	defer logger.lines.mu.Unlock()
	for _, line := range logger.lines.lines {
		require.NotContains(t, fmt.Sprint(line), canary)
	}
	require.NotContains(t, testkit.Scan[string](t, db, `select coalesce(string_agg(p::text, ''), '') from millrace.outbox_parked p`), canary)
}

// An outage is logged once, not once for each event.
func TestAnOutageIsNotLoggedEventByEvent(t *testing.T) {
	t.Parallel()
	const canary = "canary-4711"
	db := testkit.Migrated(t)
	publisher := &recorder{refuse: func(string, *message.Message) error { return errors.New("away") }}
	logger := newEverything()
	f := runLogged(t, db, publisher, newConfig(quick()), logger)
	publish(t, db, "orders", event.New("x", []byte(canary), event.Aggregate("order", "1", 1)), event.New("x", []byte(canary), event.Aggregate("order", "2", 1)))
	eventually(t, func() bool { return f.Stats().Failed > 5 }, "no failures")
	logger.lines.mu.Lock()
	defer logger.lines.mu.Unlock()
	loud := 0
	for _, line := range logger.lines.lines {
		require.NotContains(t, fmt.Sprint(line), canary)
		if line.level == "error" {
			loud++
		}
	}
	require.Equal(t, 1, loud)
}

// While the broker is away the relay neither gives up nor floods the log.
func TestOutageIsLoggedWhenItBeginsAndWhenItEnds(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	broker := &recorder{refuse: func(string, *message.Message) error { return errors.New("broker is away") }}
	log := &logged{}
	config := quick()
	runLogged(t, db, broker, newConfig(config), log)
	publish(t, db, "orders", orderEvent(1, 1))
	outage := func(line string) (n int) {
		for _, l := range log.all() {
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
	for _, line := range log.all() {
		require.NotContains(t, line, "version", "a payload")
	}
}
