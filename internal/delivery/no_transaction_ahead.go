package delivery

// In a backlog, the SELECT for one event also asks for the events behind it. Those answers can grow stale in three ways:
//   - This process handles a copy. An answer is used once, and no answer is kept for an event that is being delivered.
//   - This process parks an event, or gets one from the inbox. All answers are forgotten then.
//   - An operator or another process changes the inbox. An answer lasts only answerTime.

import (
	"bytes"
	"crypto/sha256"
	_ "embed"
	"slices"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/transport"
)

//go:embed sql/new_events.sql
var newEventsSQL string

// answerTime is how long the answer lasts that an event is new.
const answerTime = 20 * time.Millisecond

// answers has the events of a partition that had no row and no blocked key at the latest SELECT.
type answers struct {
	keys  map[string][]byte // by id
	until time.Time
	used  int
}

// isNew reports whether the inbox has no row with the event's id, and its key is free.
func (t *NoTransaction) isNew(d *Delivery) (bool, error) {
	own := transport.Waiting{ID: d.event.ID, Key: d.event.Delivery.Key}
	known, worth := t.memory.useAnswer(d, own)
	if known {
		return true, nil
	}
	var behind []transport.Waiting
	if position := d.noTx.position; position != nil {
		behind = slices.DeleteFunc(position.Queue.Behind(worth), func(w transport.Waiting) bool { return !postgres.IsASCII(w.ID) })
	}
	behind, changes := t.memory.withoutKnown(behind)
	asked := append([]transport.Waiting{own}, behind...)
	ids, hashes := make(pq.StringArray, len(asked)), make(pq.ByteaArray, len(asked))
	for i, w := range asked {
		if ids[i], hashes[i] = w.ID, []byte{}; w.Key != nil {
			hash := sha256.Sum256(w.Key)
			hashes[i] = hash[:]
		}
	}
	ctx, cancel := postgres.Settling(d.ctx)
	defer cancel()
	var places pq.Int64Array
	err := postgres.QueryRow(ctx, t.config.Effect.DB, t.statement(newEventsSQL), t.config.Name, d.event.Delivery.Topic, ids, hashes).Scan(&places)
	if err != nil {
		return false, failure.Infrastructure("ask for an event", err)
	}
	fresh := answers{keys: make(map[string][]byte, len(places)), until: time.Now().Add(answerTime)}
	for _, place := range places {
		if place > 0 {
			fresh.keys[asked[place].ID] = asked[place].Key
		}
	}
	t.memory.keepAnswers(d, fresh, changes)
	return slices.Contains(places, 0), nil
}

// useAnswer reports whether the event is known to be new. If not, worth is the number of events to ask for behind it. That number follows
// the handler's pace, so that a slow handler wastes no work.
func (m *memory) useAnswer(d *Delivery, own transport.Waiting) (known bool, worth int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	p := m.partition(d)
	key, found := p.keys[own.ID]
	delete(p.keys, own.ID)
	if found && bytes.Equal(key, own.Key) && (key == nil) == (own.Key == nil) && time.Now().Before(p.until) {
		p.used++
		return true, 0
	}
	return false, min(2*p.used+1, maxAside)
}

// withoutKnown leaves out the events that have a memo, because their rows may appear after the SELECT.
func (m *memory) withoutKnown(behind []transport.Waiting) (_ []transport.Waiting, changes int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(behind) == 0 {
		return nil, m.changes
	}
	known := make(map[string]bool, len(m.memos))
	for key := range m.memos {
		known[key.id] = true
	}
	return slices.DeleteFunc(behind, func(w transport.Waiting) bool { return known[w.ID] }), m.changes
}

// keepAnswers drops the answers if forgetAnswers was called during their SELECT.
func (m *memory) keepAnswers(d *Delivery, fresh answers, changes int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if changes == m.changes {
		m.partition(d).answers = fresh
	}
}

func (m *memory) forgetAnswers() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.changes++
	for _, p := range m.partitions {
		p.answers = answers{}
	}
}
