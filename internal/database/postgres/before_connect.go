package postgres

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/millrace-go/millrace/internal/process/guard"
)

// BeforeConnect changes the configuration of one login. A nil BeforeConnect changes nothing.
type BeforeConnect func(ctx context.Context, config *pgx.ConnConfig) error

func (b BeforeConnect) call(ctx context.Context, config *pgx.ConnConfig) error {
	if b == nil {
		return nil
	}
	return b(ctx, config)
}

// then returns a hook that calls next after b has succeeded.
func (b BeforeConnect) then(next BeforeConnect) BeforeConnect {
	return func(ctx context.Context, config *pgx.ConnConfig) error {
		if err := b.call(ctx, config); err != nil {
			return err
		}
		return next.call(ctx, config)
	}
}

// AddTo makes a pool call b before its own hook, which needs the final hosts and dialer.
func (b BeforeConnect) AddTo(config *pgxpool.Config) {
	config.BeforeConnect = b.then(config.BeforeConnect)
}

// Share gives b to the connections that the users of db open beside it. Call it before db is used.
func (b BeforeConnect) Share(db *sql.DB) { StateOf(db).beforeConnect = b }

// BeforeDirect returns the hook for a connection beside db: the one that db shares, and then read, which may be nil.
func BeforeDirect(db *sql.DB, read ReadLogin) BeforeConnect {
	shared := StateOf(db).beforeConnect
	if read == nil {
		return shared
	}
	return shared.then(Guarded("ReadDirectLogin", nil, func(ctx context.Context, config *pgx.ConnConfig) error {
		return read.Into(ctx, &config.User, &config.Password)
	}))
}

// Guarded limits a user's hook, which may be nil. Its error, its panic and a call that outlasts connectTimeout become a *HookError.
//
// A call that ignores its context is left behind, because it would hold its place in a pool for ever, and block Close. Its login has
// failed by then, so nothing else reads its configuration.
func Guarded(name string, logger watermill.LoggerAdapter, hook BeforeConnect) BeforeConnect {
	if hook == nil {
		return nil
	}
	return func(ctx context.Context, config *pgx.ConnConfig) error {
		limited, cancel := context.WithTimeout(ctx, connectTimeout)
		defer cancel()
		answer := make(chan error, 1)
		go func() { answer <- guard.Call(logger, name, func() error { return hook(limited, config) }) }()
		select {
		case err := <-answer:
			if err == nil {
				return nil
			}
			if limited.Err() == nil {
				return &HookError{name, err}
			}
		case <-limited.Done():
		}
		if ctx.Err() != nil {
			return &HookError{name, ctx.Err()}
		}
		return &HookError{name, fmt.Errorf("no answer within %s", connectTimeout)}
	}
}

// HookError is a login that has failed in a user's hook. Like a wrong password, it is no fault of the caller who needed the connection.
type HookError struct {
	name  string
	cause error
}

func (e *HookError) Error() string { return fmt.Sprintf("%s failed: %s", e.name, e.cause) }

func (e *HookError) Unwrap() error { return e.cause }
