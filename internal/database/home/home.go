// Package home ties the publishers of a router or pipeline to its database and its broker, their home.
//
// A publisher writes in the transaction that it is given. That transaction may belong to another pipeline, whose relay would take the events
// elsewhere. A Home refuses that, unless both pipelines have one destination: the place from which consumers read the events.
package home

import (
	"context"
	"database/sql"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/millrace-go/millrace/internal/base/attachment"
	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

// databaseSQL names the running server and the database. It gives the same answer to every role.
const databaseSQL = `select extract(epoch from pg_postmaster_start_time())::text, current_database()`

// Home is embedded in outbox.ContextPublisher, so that a router can set it without an exported name. The zero value refuses nothing.
type Home struct {
	db           *sql.DB
	schema       string
	destinations []string // the pipeline's own outbox, or the sorted addresses of its Kafka cluster

	refusals attachment.Map[sql.DB, *error] // by the pool of a transaction; the error is nil if that pool reaches db's database

	mu      sync.Mutex
	written map[string]time.Time // when each topic was first written
}

// destinationKey is the key of the destinations among the notes of a pool.
type destinationKey struct{ schema string }

// Homed is a type that embeds Home.
type Homed interface{ home() *Home }

func (h *Home) home() *Home { return h }

// Set must be called before the publisher is used.
func Set(publisher Homed, db *sql.DB, schema string) {
	h := publisher.home()
	h.db, h.schema = db, schema
	h.setDestinations([]string{fmt.Sprintf("schema %s of pool %p", schema, txcontext.Source(db))})
}

// SetKafka must be called after Set if the broker is Kafka.
func SetKafka(publisher Homed, brokers []string) {
	publisher.home().setDestinations(slices.Sorted(slices.Values(brokers)))
}

func (h *Home) setDestinations(destinations []string) {
	h.destinations = destinations
	postgres.StateOf(h.db).Notes.Store(destinationKey{h.schema}, destinations)
}

// leadsTo reports whether destination is one of h's. So two lists of Kafka brokers mean one cluster if they share an address.
func (h *Home) leadsTo(destination string) bool { return slices.Contains(h.destinations, destination) }

// Check fails if tx belongs to another database, from which events would not reach the publisher's destination. A handler's event then
// fails too, even if the handler hides the error.
//
// Check knows only the transactions that Millrace has begun on a *sql.DB. Outside a handler, it also accepts each pool that has no
// pipeline in this process. It asks the two databases once for each pool.
func Check(ctx context.Context, publisher Homed, tx txcontext.Tx) error {
	h, scope := publisher.home(), txcontext.ScopeOf(ctx)
	if h.db == nil || scope == nil {
		return nil
	}
	pool, ok := scope.Pool.(*sql.DB)
	if !ok || txcontext.SamePool(pool, h.db) || tx.SQL == nil || !txcontext.From(scope).Same(tx) {
		return nil
	}
	noted, _ := postgres.StateOf(pool).Notes.Load(destinationKey{h.schema})
	if other, known := noted.([]string); known && slices.ContainsFunc(other, h.leadsTo) || !known && scope.Rows == nil {
		return nil
	}
	err := h.compare(ctx, pool, tx.SQL)
	if err != nil && scope.Rows != nil {
		scope.Rows.Fail(err)
	}
	return err
}

// compare fails unless tx, which is from that pool, is on the publisher's own database.
func (h *Home) compare(ctx context.Context, pool *sql.DB, tx *sql.Tx) error {
	if refusal, known := h.refusals.Load(pool); known {
		return *refusal
	}
	var own, other struct{ started, name string }
	limited, cancel := context.WithTimeout(postgres.Bookkeeping(ctx), postgres.SettleTimeout)
	defer cancel()
	err := postgres.QueryRow(limited, h.db, databaseSQL).Scan(&own.started, &own.name)
	if err == nil { // in this order, a restart between the two answers fails the second one
		err = tx.QueryRowContext(ctx, databaseSQL).Scan(&other.started, &other.name)
	}
	if err != nil {
		return fmt.Errorf("compare the publisher's database with that of the transaction: %w", err)
	}
	if own != other {
		err = fmt.Errorf("the publisher belongs to the pipeline on database %q, but the transaction is on another database, %q, "+
			"and no broker is known to serve both: use the publisher of the transaction's own pipeline, "+
			"or publish inside outbox.IndependentTx on the other pipeline's DB", own.name, other.name)
	}
	h.refusals.Store(pool, &err)
	return err
}

// NoteWrite records that the publisher is about to write to a topic.
func NoteWrite(publisher Homed, topic string) {
	h := publisher.home()
	if h.db == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.written == nil {
		h.written = map[string]time.Time{}
	}
	if _, known := h.written[topic]; !known {
		h.written[topic] = time.Now()
	}
}

// Written returns when the publisher first wrote to each of its topics.
func Written(publisher Homed) map[string]time.Time {
	h := publisher.home()
	h.mu.Lock()
	defer h.mu.Unlock()
	return maps.Clone(h.written)
}
