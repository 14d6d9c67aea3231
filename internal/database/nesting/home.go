package nesting

import (
	"context"
	"database/sql"
	"fmt"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

const (
	// databaseSQL names the running server and the database. Unlike identitySQL, it gives the same answer to every role.
	databaseSQL = `select extract(epoch from pg_postmaster_start_time())::text, current_database()`

	// homeTimeout limits how long a handler waits for the other database, and homePause is the time until it is asked again.
	homeTimeout = 2 * time.Second
	homePause   = time.Minute
)

// Home is the database of the pipeline that has made a publisher. It is embedded in outbox.ContextPublisher, so that a router can set it
// without an exported name. The zero value checks nothing.
type Home struct {
	db     *sql.DB
	logger watermill.LoggerAdapter
	asked  sync.Map // by a handler's *sql.DB: when to ask again, or the zero time once the answer is known
}

func (h *Home) home() *Home { return h }

// Homed is a type that embeds Home.
type Homed interface{ home() *Home }

// SetHome must be called before the publisher is used.
func SetHome(publisher Homed, db *sql.DB, logger watermill.LoggerAdapter) {
	h := publisher.home()
	h.db, h.logger = db, logger
}

// ReportAway logs a publisher that is about to write in the transaction of another database's handler, where its own relay never
// looks. It asks both databases once for each pool of such handlers.
func ReportAway(ctx context.Context, publisher Homed, tx txcontext.Tx, topic string) {
	h, scope := publisher.home(), txcontext.ScopeOf(ctx)
	if h.db == nil || scope == nil || scope.Rows == nil {
		return
	}
	pool, ok := scope.Pool.(*sql.DB)
	if !ok || txcontext.SamePool(pool, h.db) || tx.SQL == nil || !txcontext.From(scope).Same(tx) || !h.shouldAsk(pool) {
		return
	}
	type database struct{ started, name string }
	var own, other database
	limited, cancel := context.WithTimeout(postgres.Bookkeeping(ctx), homeTimeout)
	defer cancel()
	err := postgres.QueryRow(limited, h.db, databaseSQL).Scan(&own.started, &own.name)
	if err == nil { // in this order, a restart between the two answers fails the second one
		err = tx.SQL.QueryRowContext(ctx, databaseSQL).Scan(&other.started, &other.name)
	}
	if err != nil {
		h.logger.Debug("It is unknown whether a handler publishes to another database", watermill.LogFields{"error": err.Error()})
		return
	}
	h.asked.Store(pool, time.Time{})
	if own != other {
		h.logger.Error("A handler publishes to the outbox of another database", fmt.Errorf(
			"the publisher belongs to the pipeline on database %q, but it writes in the handler's transaction on database %q: "+
				"use the publisher of the handler's pipeline, or publish inside outbox.IndependentTx on the other pipeline's DB", own.name, other.name),
			watermill.LogFields{"topic": topic})
	}
}

// shouldAsk reports whether the caller is to ask about a pool now.
func (h *Home) shouldAsk(pool *sql.DB) bool {
	next := time.Now().Add(homePause)
	earlier, asked := h.asked.LoadOrStore(pool, next)
	due, _ := earlier.(time.Time)
	return !asked || !due.IsZero() && time.Now().After(due) && h.asked.CompareAndSwap(pool, earlier, next)
}
