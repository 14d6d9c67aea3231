package demo_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/cmd/app/internal/trials/demo"
	"github.com/millrace-go/millrace/examples/orders"
	"github.com/millrace-go/millrace/lab"
)

var topics = demo.Topics{Orders: "orders", Notifications: "notifications"}

func record(topic, eventID string, kind, order string, offset int, version int64) lab.Record {
	return lab.Record{Topic: topic, Offset: int64(offset), EventID: eventID, Aggregate: lab.Aggregate{Type: kind, ID: order}, Version: version}
}

func effect(consumer, eventID, kind, order string, version int64) lab.Effect {
	return lab.Effect{Consumer: consumer, EventID: eventID, Aggregate: lab.Aggregate{Type: kind, ID: order}, Version: version}
}

// evidence is that of a demo in which nothing went wrong: three orders, each created and paid. The records of the orders come
// first.
func evidence() demo.Evidence {
	e := demo.Evidence{Topics: topics}
	var notifications []lab.Record
	for n := range 3 {
		order := fmt.Sprintf("order-%d", n)
		created := orders.Changed{OperationID: order + "/1", OrderID: order, Version: 1, State: orders.Created, DueCents: 100}
		paid := orders.Changed{OperationID: order + "/2", OrderID: order, Version: 2, State: orders.Paid, DueCents: -100}
		e.Committed = append(e.Committed, created, paid)
		for _, c := range []orders.Changed{created, paid} {
			e.Records = append(e.Records, record(topics.Orders, c.OperationID, "order", order, len(e.Records), c.Version))
			e.Effects = append(e.Effects, effect(orders.ProjectionConsumer, c.OperationID, "order", order, c.Version))
		}
		notifications = append(notifications, record(topics.Notifications, paid.NotificationID(), "notification", order, n, 2))
		e.Effects = append(e.Effects, effect(orders.NotificationConsumer, paid.NotificationID(), "notification", order, 2))
		e.Balances = append(e.Balances, lab.Balance{Consumer: orders.ProjectionConsumer, Aggregate: lab.Aggregate{Type: "order", ID: order}})
	}
	e.Records = append(e.Records, notifications...)
	return e
}

func TestGoodEvidenceIsGood(t *testing.T) {
	v := demo.Judge(evidence())
	require.Equal(t, demo.Verdict{EventsCommitted: 9, Published: 9, Effects: 9}, v)
}

func TestDuplicatesOnTheWireAreAbsorbed(t *testing.T) {
	e := evidence()
	e.Records = append(e.Records, e.Records[0], e.Records[0], e.Records[3])
	v := demo.Judge(e)
	require.Empty(t, v.Violations)
	require.Equal(t, 3, v.WireDuplicates)
	require.Equal(t, 3, v.DuplicatesAbsorbed)
}

func TestAReplayedDeadLetterMayComeLate(t *testing.T) {
	e := evidence()
	late := e.Effects[0]
	e.DeadLetters = []string{late.EventID}
	e.Effects = append(e.Effects[1:], late)
	v := demo.Judge(e)
	require.Empty(t, v.Violations)
	require.Equal(t, 1, v.DeadLettered)
	require.Equal(t, 1, v.Replayed)
}

// leftDead is the evidence of a demo that left the payment of the first order dead: no effect, and nothing it would lead to.
func leftDead() demo.Evidence {
	e := evidence()
	id := e.Effects[1].EventID
	e.DeadLetters, e.LeftDead = []string{id}, []string{id}
	e.Records = slices.Delete(e.Records, 6, 7)
	e.Records = append(e.Records, e.Records[1]) // a duplicate of it, too
	e.Effects = append(e.Effects[:1], e.Effects[3:]...)
	e.Balances[0].Amount = 100
	return e
}

func TestADeadLetterLeftOnPurposeIsNotLost(t *testing.T) {
	v := demo.Judge(leftDead())
	require.Equal(t, demo.Verdict{
		EventsCommitted: 8, Published: 8, Effects: 7, WireDuplicates: 1, DuplicatesAbsorbed: 1, DeadLettered: 1,
	}, v)
}

func TestLeavingADeadLetterHidesNoLoss(t *testing.T) {
	for name, tamper := range map[string]func(*demo.Evidence){
		"no dead letter of it":      func(e *demo.Evidence) { e.DeadLetters = nil },
		"it took effect after all":  func(e *demo.Evidence) { e.Effects = append(e.Effects, evidence().Effects[1]) },
		"another is dead":           func(e *demo.Evidence) { e.DeadLetters = append(e.DeadLetters, "another") },
		"another effect is missing": func(e *demo.Evidence) { e.Effects = e.Effects[:6] },
	} {
		e := leftDead()
		tamper(&e)
		require.NotEmpty(t, demo.Judge(e).Violations, name)
	}
}

func TestWhatIsWrongShows(t *testing.T) {
	for name, c := range map[string]struct {
		tamper func(*demo.Evidence)
		want   demo.Verdict
	}{
		"a record is missing": {
			func(e *demo.Evidence) { e.Records = slices.Delete(e.Records, 2, 3) },
			demo.Verdict{EventsCommitted: 9, Published: 8, Effects: 9, Lost: 1},
		},
		"a notification is missing": {
			func(e *demo.Evidence) { e.Records = slices.Delete(e.Records, 6, 7) },
			demo.Verdict{EventsCommitted: 9, Published: 8, Effects: 9, Lost: 1},
		},
		"an effect is missing": {
			func(e *demo.Evidence) { e.Effects = e.Effects[:8] },
			demo.Verdict{EventsCommitted: 9, Published: 9, Effects: 8, Lost: 1},
		},
		"an effect happened twice": {
			func(e *demo.Evidence) { e.Effects = append(e.Effects, e.Effects[8]) },
			demo.Verdict{EventsCommitted: 9, Published: 9, Effects: 10, DuplicatedEffects: 1},
		},
		"a duplicate took effect": {
			func(e *demo.Evidence) {
				e.Records = append(e.Records, e.Records[0])
				e.Effects = append(e.Effects, e.Effects[0])
			},
			demo.Verdict{EventsCommitted: 9, Published: 9, WireDuplicates: 1, Effects: 10, DuplicatedEffects: 1},
		},
		"records changed places": {
			func(e *demo.Evidence) { e.Records[0], e.Records[1] = e.Records[1], e.Records[0] },
			demo.Verdict{EventsCommitted: 9, Published: 9, Effects: 9, Reordered: 1},
		},
		"effects changed places": {
			func(e *demo.Evidence) { e.Effects[0], e.Effects[1] = e.Effects[1], e.Effects[0] },
			demo.Verdict{EventsCommitted: 9, Published: 9, Effects: 9, Reordered: 1},
		},
		"a rolled-back event was published": {
			func(e *demo.Evidence) {
				e.Records = append(e.Records, record(topics.Orders, "never", "order", "order-0", 6, 3))
			},
			demo.Verdict{EventsCommitted: 9, Published: 9, Effects: 9, Unexpected: 1},
		},
		"a rolled-back event took effect": {
			func(e *demo.Evidence) {
				e.Effects = append(e.Effects, effect(orders.ProjectionConsumer, "never", "order", "order-0", 3))
			},
			demo.Verdict{EventsCommitted: 9, Published: 9, Effects: 10, Unexpected: 1},
		},
		"an event took effect for the wrong consumer": {
			func(e *demo.Evidence) { e.Effects[0].Consumer = orders.NotificationConsumer },
			// and so its order has a payment without a creation
			demo.Verdict{EventsCommitted: 9, Published: 9, Effects: 9, Unexpected: 1, Lost: 1, Reordered: 1, WrongBalances: 1},
		},
		"a balance is off": {
			func(e *demo.Evidence) { e.Balances[1].Amount = 100 },
			demo.Verdict{EventsCommitted: 9, Published: 9, Effects: 9, WrongBalances: 1},
		},
		"a balance is missing": {
			func(e *demo.Evidence) { e.Balances = slices.Delete(e.Balances, 1, 2) },
			demo.Verdict{EventsCommitted: 9, Published: 9, Effects: 9, WrongBalances: 1},
		},
		"a dead letter was not replayed": {
			func(e *demo.Evidence) {
				e.DeadLetters = []string{e.Effects[7].EventID}
				e.Effects = slices.Delete(e.Effects, 7, 8)
				e.Balances[2].Amount = 100
			},
			demo.Verdict{EventsCommitted: 9, Published: 9, Effects: 8, DeadLettered: 1, Lost: 1},
		},
	} {
		t.Run(name, func(t *testing.T) {
			e := evidence()
			c.tamper(&e)
			v := demo.Judge(e)
			require.NotEmpty(t, v.Violations)
			v.Violations = nil
			require.Equal(t, c.want, v)
		})
	}
}
