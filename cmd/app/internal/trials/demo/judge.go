package demo

import (
	"context"
	"database/sql"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/cmd/app/internal/broker"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/examples/orders"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/recording"
	"github.com/millrace-go/millrace/lab"
)

// Verdict is the result of checking the evidence.
type Verdict struct {
	EventsCommitted    int
	Published          int // distinct committed events on the topics
	WireDuplicates     int
	Effects            int
	DuplicatesAbsorbed int // duplicates on the wire that took no effect
	DeadLettered       int
	Replayed           int // dead-lettered events that have taken effect
	Lost               int // committed events that are not on their topic or have not taken effect
	DuplicatedEffects  int
	Reordered          int // records or effects that came after a later one of their aggregate
	Unexpected         int // records and effects of events that nobody committed
	WrongBalances      int

	// Violations describes each problem in words. It is empty if all checks passed.
	Violations []string
}

// Judge checks the evidence and counts events and violations.
func Judge(e Evidence) Verdict {
	h := e.history()
	counts := recording.Count(h)
	v := Verdict{
		EventsCommitted: counts.Committed, Published: counts.Published, WireDuplicates: counts.WireDuplicates,
		Effects: counts.Effects + counts.Repeated, DuplicatesAbsorbed: counts.Absorbed,
		DeadLettered: counts.DeadLettered, Replayed: counts.Replayed, DuplicatedEffects: counts.Repeated,
	}
	found := map[lab.Kind][]lab.Violation{}
	lost := map[string]bool{}
	for _, violation := range lab.Judge(h) {
		found[violation.Kind] = append(found[violation.Kind], violation)
		switch violation.Kind {
		case lab.LostAtRelay, lab.LostAtConsumer:
			lost[violation.Subject] = true
		case lab.ReorderedOnWire, lab.ReorderedInEffect:
			v.Reordered++
		case lab.Phantom:
			v.Unexpected++
		case lab.WrongBalance:
			v.WrongBalances++
		}
	}
	v.Lost = len(lost)
	for _, kind := range recording.Kinds() {
		if n := len(found[kind]); n > 0 {
			v.Violations = append(v.Violations, fmt.Sprintf("%d times %s, the first of them %s: %s", n, kind, found[kind][0].Subject, found[kind][0].Detail))
		}
	}
	return v
}

// Evidence is the input of Judge.
type Evidence struct {
	Topics Topics
	// Committed is the demo's journal of the changes the order service committed.
	Committed []orders.Changed
	// Records holds the records of both topics, each topic sorted by partition and offset.
	Records []lab.Record
	// DeadLetters are the original event_ids on the topic of dead letters.
	DeadLetters []string
	// LeftDead are the events that were not replayed because the demo was told to leave them.
	LeftDead []string
	// Effects are the rows the handlers wrote, in the order they took effect.
	Effects []lab.Effect
	// Balances are in cents.
	Balances []lab.Balance
}

// gather reads topics and tables.
func gather(ctx context.Context, db *sql.DB, w wire, topics Topics, committed []orders.Changed) (Evidence, error) {
	e := Evidence{Topics: topics, Committed: committed}
	for _, topic := range []string{topics.Orders, topics.Notifications} {
		records, err := w.read(ctx, topic)
		if err != nil {
			return Evidence{}, err
		}
		for _, r := range records {
			e.Records = append(e.Records, recording.RecordOf(r))
		}
	}
	letters, err := w.read(ctx, topics.deadLetters())
	if err != nil {
		return Evidence{}, err
	}
	for _, r := range letters {
		e.DeadLetters = append(e.DeadLetters, broker.Header(r, event.OriginalIDKey))
	}
	e.Effects, err = postgres.Collect(ctx, db, func(f *lab.Effect) []any {
		return []any{&f.Consumer, &f.EventID, &f.Aggregate.ID, &f.Version}
	}, "select consumer, event_id, order_id, version from millrace_demo.effect order by id")
	if err != nil {
		return Evidence{}, err
	}
	for i, f := range e.Effects {
		e.Effects[i].Aggregate.Type = aggregateOf(f.Consumer)
	}
	e.Balances, err = postgres.Collect(ctx, db, func(b *lab.Balance) []any {
		b.Consumer, b.Aggregate.Type = orders.ProjectionConsumer, orderType
		return []any{&b.Aggregate.ID, &b.Amount}
	}, "select order_id, cents from millrace_demo.balance")
	return e, err
}

// The aggregates of the two topics.
const (
	orderType        = "order"
	notificationType = "notification"
)

func aggregateOf(consumer string) string {
	if consumer == orders.NotificationConsumer {
		return notificationType
	}
	return orderType
}

// history converts the evidence for lab.Judge. Each committed change and each notification needs one record and one effect. A
// change that was left as a dead letter has no notification.
func (e Evidence) history() lab.History {
	h := lab.History{
		Records: e.Records, Effects: e.Effects, Balances: e.Balances, OutboxUnread: true,
		Consumers: []lab.Consumer{
			{Name: orders.ProjectionConsumer, Topics: []string{e.Topics.Orders}},
			{Name: orders.NotificationConsumer, Topics: []string{e.Topics.Notifications}},
		},
		// Throughout the run, the demo kills relays and duplicates records.
		Faults: []lab.Fault{{Until: time.Now().Add(time.Hour), What: "the demo"}},
	}
	left := map[string]bool{}
	for _, id := range e.LeftDead {
		left[id] = true
	}
	for _, id := range e.DeadLetters {
		h.DeadLetters = append(h.DeadLetters, lab.DeadLetter{Consumer: orders.ProjectionConsumer, EventID: id, Replayed: !left[id]})
	}
	for _, c := range e.Committed {
		h.Committed = append(h.Committed, lab.Committed{
			EventID: c.OperationID, Topic: e.Topics.Orders, Aggregate: lab.Aggregate{Type: orderType, ID: c.OrderID}, Version: c.Version, Amount: c.DueCents,
		})
		if id := c.NotificationID(); id != "" && !left[c.OperationID] {
			h.Committed = append(h.Committed, lab.Committed{
				EventID: id, Topic: e.Topics.Notifications, Aggregate: lab.Aggregate{Type: notificationType, ID: c.OrderID}, Version: c.Version,
			})
		}
	}
	return h
}
