package postgres

import (
	"context"
	"database/sql"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/attached"
)

// isolationTimeout limits how long the question may delay an event.
const isolationTimeout = 2 * time.Second

var defaultLevels attached.Map[sql.DB, *DefaultLevel]

// DefaultLevel finds out whether a pool's sessions default to a stricter isolation level than read committed.
type DefaultLevel struct{ asked atomic.Bool }

// DefaultLevelOf returns the same DefaultLevel for all users of db.
func DefaultLevelOf(db *sql.DB) *DefaultLevel {
	level, _ := defaultLevels.LoadOrStore(db, &DefaultLevel{})
	return level
}

// Report logs one error if handlers that chose no level run below the default. Once the database has answered, Report does nothing.
func (l *DefaultLevel) Report(ctx context.Context, db *sql.DB, logger watermill.LoggerAdapter) {
	if l.asked.Load() || l.asked.Swap(true) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, isolationTimeout)
	defer cancel()
	var level string
	if QueryRow(ctx, db, "select current_setting('default_transaction_isolation')").Scan(&level) != nil {
		l.asked.Store(false) // the next event asks again, and reports the outage itself
		return
	}
	if level == "repeatable read" || level == "serializable" {
		logger.Error("Handlers run at a lower isolation level than the database's default, so they can lose updates",
			fmt.Errorf("default_transaction_isolation is %s, but handlers, outbox.InTx and pgxtx.Run use read committed: "+
				"set the consumer's Isolation to inbox.DatabaseDefault, or to inbox.ReadCommitted if that is meant", level), nil)
	}
}
