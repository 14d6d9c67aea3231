package postgres

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"time"
)

// Tx describes a transaction of Millrace's own, in which no handler runs. The zero Tx changes no setting. Its isolation level is
// read committed, even if the session has another default. So after a wait for a lock, the next statement sees the holder's commit.
type Tx struct {
	// The time limits, or NoLimit. Zero keeps the session's limit. Idle ends the transaction of a frozen process.
	Idle, Lock, Statement time.Duration

	Durable  bool // applies {{overrides}}
	Planning Planning

	ReadOnly bool
	Snapshot bool // repeatable read
	Rollback bool // also after a success

	Commit func(context.Context, *sql.Tx) error // if set, it is called in the place of sql.Tx.Commit
}

// NoLimit lifts the session's time limit.
const NoLimit time.Duration = -1

// Run calls work in the transaction, and commits if work returns nil. Settings cost one round trip. Statements return at most Grace
// after ctx has ended.
func (t Tx) Run(ctx context.Context, db *sql.DB, work func(*sql.Tx) error) error {
	options := sql.TxOptions{Isolation: sql.LevelReadCommitted, ReadOnly: t.ReadOnly}
	if t.Snapshot {
		options.Isolation = sql.LevelRepeatableRead
	}
	tx, end, err := Begin(ctx, db, &options)
	if err != nil {
		return err
	}
	defer end()
	if err := t.Apply(ctx, tx); err != nil {
		return MarkLost(err)
	}
	if err := work(tx); err != nil || t.Rollback {
		if lost := tx.Rollback(); lost != nil && !errors.Is(lost, sql.ErrTxDone) { // on a live connection, an EOF is not the driver's
			return MarkLost(err)
		}
		return err
	}
	if t.Commit != nil {
		err = t.Commit(ctx, tx)
	} else {
		err = tx.Commit()
	}
	if err != nil {
		return fmt.Errorf("commit: %w", MarkLost(err))
	}
	return nil
}

// Apply makes the Settings in a transaction that has begun.
func (t Tx) Apply(ctx context.Context, tx *sql.Tx) error {
	settings := t.Settings()
	if settings == "" {
		return nil
	}
	_, err := tx.ExecContext(ctx, "select "+settings) //nolint:gosec // settings has only constants and numbers
	return err
}

// Settings returns one column that applies the limits, Durable and Planning, or "" if none is set. To save Run's round trip, select
// that column in a statement that the transaction needs anyway.
func (t Tx) Settings() string {
	var calls []string
	set := func(name, value string) { calls = append(calls, "set_config('"+name+"', '"+value+"', true)") }
	limit := func(name string, d time.Duration) {
		if d == NoLimit {
			set(name, "0")
		} else if d != 0 {
			set(name, Milliseconds(d))
		}
	}
	limit(IdleSetting, t.Idle)
	limit("lock_timeout", t.Lock)
	limit("statement_timeout", t.Statement)
	for bit, name := range plannerSettings {
		if t.Planning&(1<<bit) != 0 {
			set(name, "0")
		}
	}
	if t.Durable {
		calls = append(calls, overrides)
	}
	if calls == nil {
		return ""
	}
	return "concat(" + strings.Join(calls, ", ") + ")"
}

// In replaces {{settings}} in a statement with the column of Settings.
func (t Tx) In(statement string) string {
	return strings.ReplaceAll(statement, "{{settings}}", t.Settings())
}

// Planning is a set of the planner's methods that are turned off.
type Planning uint

// The single methods, in the order of plannerSettings. Uncompiled is for a statement whose estimate grows with a table although its
// work does not: compiling it would take longer than running it. A step that needs a method that is off also has such an estimate.
const (
	Uncompiled Planning = 1 << iota
	NoSeqScan
	NoBitmapScan
	NoSort
	NoIncrementalSort
	NoHashJoin
	NoMergeJoin
	NoNestedLoop
	NoWorkers
	NoIndexScan

	// IndexScans keeps statements on their indexes, whatever the statistics say.
	IndexScans = Uncompiled | NoSeqScan | NoBitmapScan
	// BitmapScans reads a large range of an index in the order of the table's pages.
	BitmapScans = Uncompiled | NoSeqScan | NoIndexScan
	// ByIndex leaves only index scans and nested loops, so ORDER BY chooses the index.
	ByIndex = IndexScans | NoSort | NoIncrementalSort | NoHashJoin | NoMergeJoin
)

var plannerSettings = [...]string{
	"jit", "enable_seqscan", "enable_bitmapscan", "enable_sort", "enable_incremental_sort",
	"enable_hashjoin", "enable_mergejoin", "enable_nestloop", "max_parallel_workers_per_gather", "enable_indexscan",
}
