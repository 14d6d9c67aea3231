package adopt

import (
	"maps"
	"slices"

	"github.com/millrace-go/millrace/internal/transport/records"
)

// noteOpen remembers the transactions at which the reading of a topic has stopped. open has their first offsets. An old consumer that
// reads uncommitted records, as watermill-kafka does by default, can be past them.
func (m *marking) noteOpen(topic string, open map[int32]int64, hasPoison bool) {
	for _, n := range slices.Sorted(maps.Keys(open)) {
		transaction := records.Partition{Topic: topic, Number: n}.OpenTransaction(open[n])
		switch {
		case topic != m.topics[0] || m.next[n] > open[n]:
			m.hiding = append(m.hiding, transaction)
		case hasPoison:
			m.open = append(m.open, transaction)
		}
	}
}

// reportOpen tells incompletef of a transaction that hides records which need a row.
func (m *marking) reportOpen(incompletef func(string, ...any)) {
	switch {
	case len(m.hiding) > 0:
		incompletef("Some handled records or poison messages cannot be read yet: %s. Run the import when it has ended.", m.hiding[0])
	case len(m.open) > 0:
		m.report.notef("A requeued message can still count as a dead letter, because %s. Import again when it has ended.", m.open[0])
	}
}
