package roster

// This file knows which topics a consumer reads in this process. The database's roster cannot tell that: during a rolling deploy to a
// renamed topic, it shows the old topic beside the new one.

import (
	"context"
	"database/sql"
	"sync"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// startPause is how long after one subscription of a pool another may still follow. A Watermill router subscribes one handler after the
// other, and runs the first ones meanwhile.
const startPause = 2 * time.Second

// reading has the subscriptions that a pool has ever had. None is removed, because at a stop the other topics' handlers may still run.
type reading struct {
	mu     sync.Mutex
	topics map[readTopic]bool
	latest time.Time     // of the last addition
	added  chan struct{} // closed and replaced by each addition
}

type readTopic struct{ schema, consumer, topic string }

type readingKey struct{}

func readingOf(db *sql.DB) *reading {
	r, _ := postgres.StateOf(db).Notes.LoadOrStore(readingKey{}, &reading{topics: map[readTopic]bool{}, added: make(chan struct{})})
	return r.(*reading)
}

// NoteReading says that the consumer subscribes to the topic.
func NoteReading(db *sql.DB, schema, consumer, topic string) {
	r := readingOf(db)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.topics[readTopic{schema, consumer, topic}] = true
	close(r.added)
	r.latest, r.added = time.Now(), make(chan struct{})
}

// Reads reports whether the consumer has subscribed to the topic on this pool. Before it says no, it waits until the pool's subscriptions
// have all begun. The error is that of ctx.
func Reads(ctx context.Context, db *sql.DB, schema, consumer, topic string) (bool, error) {
	for r := readingOf(db); ; {
		r.mu.Lock()
		reads, wait, added := r.topics[readTopic{schema, consumer, topic}], startPause-time.Since(r.latest), r.added
		r.mu.Unlock()
		if reads || wait <= 0 {
			return reads, nil
		}
		select {
		case <-added:
		case <-time.After(wait):
		case <-ctx.Done():
			return false, context.Cause(ctx)
		}
	}
}
