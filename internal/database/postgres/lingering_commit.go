package postgres

// This file commits a user's transaction. No inbox protects that transaction from a repeat, so its success must not become an error
// without need. docs/decisions/0056-the-relay-waits-for-the-standby.md has the reasons.

import (
	"context"
	_ "embed"
	"fmt"
	"sync/atomic"
	"time"
)

// commitLinger is how long a COMMIT may continue after its caller's context has ended.
const commitLinger = 500 * time.Millisecond

//go:embed sql/sole_primary.sql
var solePrimarySQL string

// Lingering is the context that the driver gets for a user's transaction. Until Commit is called, it ends with the caller's context.
// After that, it ends commitLinger later, so the driver does not cancel an ordinary COMMIT.
type Lingering struct {
	context.Context                 //nolint:containedctx // the caller's, which gives the values, the deadline and the error
	life            context.Context //nolint:containedctx // gives the end

	committing atomic.Bool
}

// Linger returns the Lingering for ctx. Call stop when the transaction is over.
func Linger(ctx context.Context) (l *Lingering, stop func()) {
	l = &Lingering{Context: ctx, life: ctx}
	if ctx.Done() == nil || ctx.Err() != nil { // ctx never ends, or no COMMIT will be sent
		return l, func() {}
	}
	life, end := context.WithCancel(context.Background()) // without a parent, it holds nothing that stop would have to free
	l.life = life
	detach := context.AfterFunc(ctx, func() {
		if l.committing.Load() {
			time.AfterFunc(commitLinger, end)
		} else {
			end()
		}
	})
	return l, func() { detach() }
}

// withoutLinger returns the caller's own context if ctx is a Lingering. The wait for a connection must use that context, or a PoolWatch
// could not tell that its end has interrupted this wait.
func withoutLinger(ctx context.Context) context.Context {
	if l, ok := ctx.(*Lingering); ok {
		return l.Context
	}
	return ctx
}

// Done implements context.Context.
func (l *Lingering) Done() <-chan struct{} { return l.life.Done() }

// Err returns the error of the caller's context, once l has ended.
func (l *Lingering) Err() error {
	if l.life.Err() == nil {
		return nil
	}
	return l.Context.Err()
}

// AfterFunc lets package context derive a context from l without a goroutine.
func (l *Lingering) AfterFunc(f func()) (stop func() bool) { return context.AfterFunc(l.life, f) }

// Commit calls commit, which must run under l. It fails if a synchronous standby may lack the transaction, like Confirmed. If a slow
// COMMIT succeeds after the driver may have cancelled it, Commit asks the server whether there was a standby to wait for.
//
// ask runs a query on the transaction's pool, and scans its one value. It needs another connection, because lib/pq closes a cancelled one.
func (l *Lingering) Commit(commit func() error, ask func(ctx context.Context, query string, answer *bool) error) error {
	l.committing.Store(true)
	sent := time.Now()
	if err := commit(); err != nil {
		return err
	}
	doubt := Confirmed(l, nil)
	if doubt == nil {
		return nil
	}
	asking, cancel := context.WithTimeout(context.WithoutCancel(l.Context), Grace)
	defer cancel()
	var sole bool
	if err := ask(asking, fmt.Sprintf(solePrimarySQL, (time.Since(sent)+Grace).Milliseconds()), &sole); err != nil || !sole {
		return doubt // without err, whose SQLSTATE callers would take for that of the COMMIT
	}
	return nil
}
