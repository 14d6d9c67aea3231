package console

import (
	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/ledger"
)

// figure is a number of operations, with a label that needs no knowledge of the ledger.
type figure struct {
	Label string
	Count int64
}

// Figures returns the run's categories. It splits those events off "not yet handled" that no consumer will handle by itself.
func (v reconciliationPage) Figures() []figure {
	categories, states := v.Report.Categories, v.Report.States
	dead, unread, expired := states[reconciliation.StateDead], states[reconciliation.StateNoConsumer], states[reconciliation.StateExpired]
	figures := []figure{
		{"Handled", categories[ledger.Consumed]},
		{"Not sent yet", categories[ledger.NotPublished]},
		{"Sent, not yet handled", categories[ledger.PublishedPending] - dead - unread - expired},
		{"Dead letters", dead},
	}
	for _, rare := range []figure{
		{"Sent to a topic without a known consumer, such as copies of dead letters", unread},
		{"Expired in the topic before they were handled", expired},
		{"Discarded, replaced by a correction, or failed at their source", categories[ledger.KnownFailure]},
		{"Operations without an event", categories[ledger.NoIntent]},
		{"Missing in the topic, or a peer did not answer", categories[ledger.Unknown]},
	} {
		if rare.Count > 0 {
			figures = append(figures, rare)
		}
	}
	return figures
}
