package pgxtx

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/jackc/pgx/v5"

	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/database/nesting"
	"github.com/millrace-go/millrace/outbox"
)

// Join is outbox.JoinTx for pgx, with the same rules and errors. It runs fn in a savepoint of the transaction that ctx carries. If
// there is none, it works like Independent.
//
// Join can use the transaction of a handler or of outbox.JoinTx if their *sql.DB comes from OpenDB for the same pool. A transaction
// that you began yourself must have the address, database, user and run-time parameters of db.
func Join(ctx context.Context, db Beginner, fn func(ctx context.Context, tx pgx.Tx) error) error {
	return TxConfig{}.Join(ctx, db, fn)
}

// Independent is outbox.IndependentTx for pgx. It runs fn in a transaction of its own, whatever ctx carries. It uses the database's
// default isolation, and runs fn again after a serialization failure or a deadlock. Errors and panics are as in outbox.IndependentTx.
func Independent(ctx context.Context, db Beginner, fn func(ctx context.Context, tx pgx.Tx) error) error {
	return TxConfig{}.Independent(ctx, db, fn)
}

// TxConfig is outbox.TxConfig for Join and Independent.
type TxConfig struct {
	// Isolation is pgx.ReadCommitted, RepeatableRead or Serializable. Join returns an error for a transaction at a weaker
	// level. By default, a transaction begins at the database's default, and Join accepts any level.
	Isolation pgx.TxIsoLevel

	// MaxAttempts is how often a transaction runs before its serialization failure or deadlock is returned. The default is 30.
	MaxAttempts int

	// Logger gets an error for each repeat after a deadlock. By default, that line goes to standard error.
	Logger watermill.LoggerAdapter
}

// Validate returns an error that lists every invalid field.
func (c TxConfig) Validate() error {
	err := outbox.TxConfig{MaxAttempts: c.MaxAttempts}.Validate()
	switch c.Isolation {
	case "", pgx.ReadCommitted, pgx.RepeatableRead, pgx.Serializable:
		return err
	}
	return errors.Join(fmt.Errorf("Isolation is %q: use pgx.ReadCommitted, RepeatableRead or Serializable", c.Isolation), err)
}

// Join is the function Join with these settings.
func (c TxConfig) Join(ctx context.Context, db Beginner, fn func(ctx context.Context, tx pgx.Tx) error) error {
	if !txcontext.From(ctx).Exists() {
		return c.Independent(ctx, db, fn)
	}
	if err := c.Validate(); err != nil {
		return fmt.Errorf("pgxtx: invalid TxConfig: %w", err)
	}
	target, tx, err := findTx(ctx, db)
	if err != nil {
		return fmt.Errorf("pgxtx: join: %w", err)
	}
	target.Level = string(c.Isolation)
	return join(ctx, target, tx, fn)
}

// Independent is the function Independent with these settings.
func (c TxConfig) Independent(ctx context.Context, db Beginner, fn func(ctx context.Context, tx pgx.Tx) error) error {
	if err := c.Validate(); err != nil {
		return fmt.Errorf("pgxtx: invalid TxConfig: %w", err)
	}
	return nesting.Repeat(ctx, c.MaxAttempts, c.Logger, func() error { return run(ctx, db, c.Isolation, fn) })
}

func findTx(ctx context.Context, db Beginner) (target nesting.Target, tx pgx.Tx, err error) {
	if target, err = nesting.Find(ctx, db); err != nil {
		return target, nil, err
	}
	if target.OtherPool {
		return target, nil, fmt.Errorf("%w: it belongs to another pool: pass the pool that began it, which in a pipeline's handler is p.Pool(); "+
			"if you open the pgx pool yourself, give consumers the *sql.DB of pgxtx.OpenDB; for another database, call pgxtx.Independent",
			nesting.ErrCannotJoin)
	}
	if target.Tx.Native == nil && target.Tx.Conn == nil {
		return target, nil, fmt.Errorf("%w: %w: begin the outermost transaction with pgxtx.Join, or with outbox.JoinTx on the *sql.DB of pgxtx.OpenDB",
			nesting.ErrCannotJoin, errNotPGX)
	}
	if tx, err = asPGX(target.Tx); err != nil {
		return target, nil, err
	}
	if target.Outer == nil {
		if err := checkDatabase(db, tx.Conn()); err != nil {
			return target, nil, err
		}
	}
	target.Tx.Native = native{tx}
	return target, tx, nil
}

func join(ctx context.Context, target nesting.Target, tx pgx.Tx, fn func(ctx context.Context, tx pgx.Tx) error) error {
	return target.Run(ctx, "pgxtx", func(ctx context.Context) error {
		joined := &joinedTx{Tx: tx}
		err := fn(ctx, joined)
		if err == nil && joined.ended.Load() {
			return fmt.Errorf("pgxtx: join: %w", outbox.ErrTxEnded)
		}
		return err
	})
}

// joinedTx keeps a joined function from ending its caller's transaction. A function that tries fails.
type joinedTx struct {
	pgx.Tx
	ended atomic.Bool
}

func (t *joinedTx) Commit(ctx context.Context) error { return t.Rollback(ctx) }

func (t *joinedTx) Rollback(context.Context) error {
	t.ended.Store(true)
	return fmt.Errorf("pgxtx: join: %w", outbox.ErrTxEnded)
}
