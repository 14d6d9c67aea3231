package delivery

// In a backlog, the SELECT for one event also asks for the events behind it. Those answers can grow stale in three ways:
//   - This process handles a copy. The end of each delivery removes the answers for its id, also those that are still on their way.
//   - This process parks an event, or gets one from the inbox. All answers are forgotten then.
//   - An operator or another process changes the inbox. An answer lasts only answerTime.

import (
	"bytes"
	_ "embed"
	"slices"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/consumer/columns"
	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/transport"
)

//go:embed sql/new_events.sql
var newEventsSQL string

// answerTime is how long the answer lasts that an event is new.
const answerTime = 20 * time.Millisecond

// answers has the events of a partition that had no row and no blocked key at the latest SELECT. The memory's mutex guards it.
type answers struct {
	keys  map[string]transport.Waiting // by id
	until time.Time                    // zero until that SELECT has returned
	used  int
}

// isNew reports whether the inbox has no row with the event's id or its rowUUID, and its key is free.
func (t *NoTransaction) isNew(d *Delivery) (bool, error) {
	own := transport.Waiting{ID: d.event.ID, Key: d.event.Delivery.Key, UUID: d.rowUUID, Offset: d.event.Delivery.Offset}
	known, worth := t.memory.useAnswer(d, own)
	if known {
		return true, nil
	}
	var behind []transport.Waiting
	if position := d.noTx.position; position != nil {
		behind = slices.DeleteFunc(position.Queue.Behind(worth), func(w transport.Waiting) bool { return !postgres.IsASCII(w.ID) || !postgres.IsASCII(w.UUID) })
	}
	expected := t.memory.expectAnswers(d, behind)
	asked := append([]transport.Waiting{own}, behind...)
	ids, hashes := make(pq.StringArray, len(asked)), make(pq.ByteaArray, len(asked))
	uuids, offsets := make(pq.StringArray, len(asked)), make(pq.Int64Array, len(asked))
	for i, w := range asked {
		ids[i], hashes[i], uuids[i], offsets[i] = w.ID, columns.WaitHash(w.Key), w.UUID, w.Offset
	}
	ctx, cancel := postgres.Settling(d.ctx)
	defer cancel()
	var places pq.Int64Array
	err := postgres.QueryRow(ctx, t.config.Effect.DB, t.statement(newEventsSQL),
		t.config.Name, d.event.Delivery.Topic, ids, hashes, uuids, offsets).Scan(&places)
	if err != nil {
		return false, failure.Infrastructure("ask for an event", err)
	}
	t.memory.confirmAnswers(expected, asked, places)
	return slices.Contains(places, 0), nil
}

// useAnswer reports whether the event is known to be new. If not, worth is the number of events to ask for behind it. That number follows
// the handler's pace, so that a slow handler wastes no work.
func (m *memory) useAnswer(d *Delivery, own transport.Waiting) (known bool, worth int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	p := m.partition(d).answers
	asked, found := p.keys[own.ID]
	delete(p.keys, own.ID)
	sameKey := bytes.Equal(asked.Key, own.Key) && (asked.Key == nil) == (own.Key == nil)
	if found && sameKey && (own.UUID == "" || own.UUID == asked.UUID) && time.Now().Before(p.until) {
		p.used++
		return true, 0
	}
	return false, min(2*p.used+4, maxAside)
}

// expectAnswers replaces the partition's answers before their SELECT begins, so that changes during that SELECT reach them.
func (m *memory) expectAnswers(d *Delivery, behind []transport.Waiting) *answers {
	expected := &answers{keys: make(map[string]transport.Waiting, len(behind))}
	for _, w := range behind {
		expected.keys[w.ID] = w
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.partition(d).answers = expected
	return expected
}

// confirmAnswers keeps the answers for the events at the given places of asked.
func (m *memory) confirmAnswers(expected *answers, asked []transport.Waiting, places []int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for i, w := range asked {
		if !slices.Contains(places, int64(i)) {
			delete(expected.keys, w.ID)
		}
	}
	expected.until = time.Now().Add(answerTime)
}

func (m *memory) forgetAnswers() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, p := range m.partitions {
		clear(p.answers.keys)
	}
}
