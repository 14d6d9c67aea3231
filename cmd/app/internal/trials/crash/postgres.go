package crash

import (
	"context"
	"slices"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/lab"
	"github.com/millrace-go/millrace/outbox/pgbroker"
)

// This file has what differs when PostgreSQL is the broker.

const (
	chooseSQL = `select {{schema}}.require_broker('postgres')`
	unreadSQL = `select count(*) from {{schema}}.outbox_log where topic = $1 and first + events > coalesce((select next from {{schema}}.inbox_cursor), 0)`
	ownerSQL  = `select coalesce((select owner::text from {{schema}}.inbox_cursor), '')`
	heirSQL   = `select count(*) from {{schema}}.inbox_cursor where owner::text <> $1`
	toldSQL   = `select o.metadata ->> $2 from {{schema}}.outbox_log l join {{schema}}.outbox o on o.event_id = any(l.event_ids) where l.topic = $1`
)

// onlyKafka names the cases that need Kafka's protocol, or offsets outside the consumer's database.
var onlyKafka = []string{"c4", "restored", "two-databases"}

// logPoints are the crash points that only PostgreSQL as the broker has.
func logPoints() []Point {
	return []Point{
		{Name: "log-append", What: "appended to the log, answer lost", Expected: "duplicates in the log, one effect each",
			role: relayRole, actions: always, where: at(onAnswer, appendStatement, 1)},
		{Name: "log-take", What: "the cursor is taken, answer lost", Expected: "taken again, or taken over once the lease has run out",
			role: consumerRole, actions: always, where: at(onAnswer, cursorStatement, 1)},
		{Name: "log-read", What: "while the log is read", Expected: "read again from the cursor",
			role: consumerRole, actions: always, where: alone(fetchStatement, 1)},
		{Name: "log-save", What: "while the cursor is stored", Expected: "it passes no unfinished event",
			role: consumerRole, actions: always, where: alone(saveStatement, 5)},
	}
}

// Applying returns the cases that apply to the broker.
func (c Config) Applying(cases []Case) []Case {
	return slices.DeleteFunc(cases, func(one Case) bool {
		if c.OnPostgres {
			return slices.Contains(onlyKafka, one.Name)
		}
		return slices.ContainsFunc(logPoints(), func(p Point) bool { return p.Name == one.Name })
	})
}

// toLog is toKafka for the log.
type toLog struct {
	*pgbroker.Publisher
	faulty forwarder.Producer
}

func (t toLog) Produce(ctx context.Context, topic string, generation uint64, msgs []*message.Message, onResult func(int, event.Receipt, error)) {
	t.faulty.Produce(ctx, topic, generation, msgs, onResult)
}

func (w *worker) logPublisher() (forwarder.Producer, error) {
	log, err := pgbroker.New(w.db, pgbroker.Config{Schema: w.Schema}, w.logger)
	if err != nil {
		return nil, err
	}
	out := log.Publisher()
	if w.MaxBytes > 0 {
		return toLog{out, w.withFaults(&limited{newPublisher(out, w), w.MaxBytes})}, nil
	}
	return toLog{out, w.withFaults(out)}, nil
}

// limited refuses a large event for good. The log itself takes any size.
type limited struct {
	*publisher
	bytes int
}

func (l *limited) Produce(ctx context.Context, topic string, generation uint64, msgs []*message.Message, onResult func(int, event.Receipt, error)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch large := slices.IndexFunc(msgs, func(msg *message.Message) bool { return len(msg.Payload) > l.bytes }); {
	case generation <= l.refused[topic]:
		refuse(0, len(msgs), event.ErrNotAttempted, onResult)
	case large < 0:
		l.sendPart(ctx, topic, generation, msgs, onResult)
	default:
		l.refused[topic] = generation
		l.sendPart(ctx, topic, generation, msgs[:large], onResult)
		refuse(large, large+1, event.Permanent(errInjected), onResult)
		refuse(large+1, len(msgs), event.ErrNotAttempted, onResult)
	}
}

// replaced returns a condition that holds once another consumer has taken over from the present one.
func (s *stage) replaced(ctx context.Context) (func(context.Context) (bool, error), error) {
	if !s.onPostgres {
		return s.alone, nil
	}
	var owner string
	err := s.db.QueryRowContext(ctx, inSchema(s.name, ownerSQL)).Scan(&owner)
	return s.is(1, heirSQL, owner), err
}

// keepLog copies the log before a cleaner deletes its rows.
func (s *stage) keepLog(ctx context.Context) error {
	if !s.onPostgres {
		return nil
	}
	h, err := s.history(ctx)
	s.keptLog = h.Records
	return err
}

// afterKeptLog puts the copy of keepLog before the later records.
func (s *stage) afterKeptLog(records []lab.Record) []lab.Record {
	return slices.Concat(s.keptLog, slices.DeleteFunc(records, func(r lab.Record) bool { return r.Offset < int64(len(s.keptLog)) }))
}
