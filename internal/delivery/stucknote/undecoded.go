package stucknote

// A record whose Unmarshaler keeps asking to wait never reaches a consumer, and later records wait behind it. This file notes it as a
// stuck event, in every way to consume. Once an operator has set it aside, its subscriber delivers it as an undecodable record, and the
// consumer makes it a dead letter.

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"maps"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/external"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/transport"
)

// UndecodedRecords has the records of a router that wait to be decoded. It is safe for concurrent use.
type UndecodedRecords struct {
	db     *sql.DB
	schema string
	logger watermill.LoggerAdapter

	watchOnce sync.Once // most routers never need the watch
	stopWatch func()

	mu     sync.Mutex
	topics map[[2]string]*undecodedTopic // by consumer and topic
}

// NewUndecodedRecords returns an empty list. Close it.
func NewUndecodedRecords(db *sql.DB, schema string, logger watermill.LoggerAdapter) *UndecodedRecords {
	return &UndecodedRecords{db: db, schema: schema, logger: logger, topics: map[[2]string]*undecodedTopic{}}
}

// Of returns the part for a consumer's topic, which both of its subscribers share.
func (u *UndecodedRecords) Of(consumer, topic string) transport.Undecoded {
	u.mu.Lock()
	defer u.mu.Unlock()
	key := [2]string{consumer, topic}
	if u.topics[key] == nil {
		table := NewTable(u.db, u.schema, consumer, topic, u.logger)
		u.topics[key] = &undecodedTopic{of: u, table: table, records: map[string]*undecodedRecord{}}
	}
	return u.topics[key]
}

// Close deletes the notes, and writes no further ones.
func (u *UndecodedRecords) Close() error {
	u.watchOnce.Do(func() { u.stopWatch = func() {} })
	u.stopWatch()
	return nil
}

func (u *UndecodedRecords) startWatch() {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { u.watch(ctx) })
	u.stopWatch = func() {
		cancel()
		running.Wait()
	}
}

// watch notes the stuck records until ctx ends, and then deletes its notes. It runs no statement while no record is stuck.
func (u *UndecodedRecords) watch(ctx context.Context) {
	for backoff.Sleep(ctx, time.Second) == nil {
		for _, t := range u.all() {
			now := time.Now()
			t.setAside(t.table.Update(ctx, now, t.stuck(now)))
		}
	}
	for _, t := range u.all() {
		t.table.Close(ctx)
	}
}

func (u *UndecodedRecords) all() map[[2]string]*undecodedTopic {
	u.mu.Lock()
	defer u.mu.Unlock()
	return maps.Clone(u.topics)
}

type undecodedTopic struct {
	of    *UndecodedRecords
	table *Table // only the watch uses it

	mu      sync.Mutex
	records map[string]*undecodedRecord // by the id that the dead letter would get
}

type undecodedRecord struct {
	note       Note
	since, due time.Time       // of the first try, and of the next one
	gone       <-chan struct{} // closed when the subscriber has lost the record
	setAside   bool
}

// Waits implements transport.Undecoded.
func (t *undecodedTopic) Waits(gone <-chan struct{}, raw *message.Message, d event.Delivery) (setAside bool) {
	t.of.watchOnce.Do(t.of.startWatch)
	id, hash, now := raw.Metadata[event.IDKey], sha256.Sum256(raw.Payload), time.Now()
	wait, _ := transport.DecodeLater(d.Undecodable)
	record := &undecodedRecord{since: now, due: now.Add(wait), gone: gone, note: Note{
		EventID: id, UUID: id, Partition: &d.Partition, Offset: &d.Offset, State: "nacked",
		PayloadHash: hash[:], AggregateHash: external.AggregateOf(raw.Metadata),
		LastError: delivery.Escape("the Unmarshaler asks to wait: "+delivery.Describe(d.Undecodable), MaxError),
	}}
	t.mu.Lock()
	defer t.mu.Unlock()
	if earlier := t.records[id]; earlier != nil {
		if earlier.setAside {
			delete(t.records, id)
			return true
		}
		record.since = earlier.since
	}
	t.records[id] = record
	return false
}

// Forget implements transport.Undecoded.
func (t *undecodedTopic) Forget(id string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.records, id)
}

// stuck returns the notes of the records that have waited for Pause.
func (t *undecodedTopic) stuck(now time.Time) (notes []*Note) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, record := range t.records {
		switch age := now.Sub(record.since); {
		case delivery.IsClosed(record.gone), now.Sub(record.due) > MaxRedelivery: // another process has the record
			delete(t.records, id)
		case age >= Pause:
			note := record.note
			note.AgeMS = age.Milliseconds()
			notes = append(notes, &note)
		}
	}
	return notes
}

func (t *undecodedTopic) setAside(ids []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, id := range ids {
		if record := t.records[id]; record != nil {
			record.setAside = true
		}
	}
}
