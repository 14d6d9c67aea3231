package delivery

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/process/outage"
	"github.com/millrace-go/millrace/outbox"
)

// outagePause is the time between two probes of an unavailable database.
const outagePause = 2 * time.Second

var (
	databaseAway = outage.Lines{
		Begins: "The database is away; messages wait until it is back",
		Lasts:  "The database is still away",
		Ends:   "The database is back",
	}
	connectionsRefused = outage.Lines{
		Begins: "The database allows no more connections; messages wait",
		Lasts:  "The database still allows no more connections",
	}
	diskFull = outage.Lines{
		Begins: "The database's disk is full; messages wait until you free space",
		Lasts:  "The database's disk is still full",
		Ends:   "The database's disk has room again",
	}
	poolExhausted = outage.Lines{
		Begins: "All connections of the pool are in use; messages wait. If the database answers, raise pool_max_conns (without a pgx pool, SetMaxOpenConns)",
		Lasts:  "All connections of the pool are still in use",
	}
)

// Outage makes the messages of all consumers wait while the database is unavailable. One goroutine probes the database, instead
// of every message. An outage begins with an infrastructure error and ends when the database accepts writes.
//
// A server with a full disk passes the probe. So each such error begins an outage of one pause, and the next attempts are the probe.
type Outage struct {
	db      *sql.DB
	logger  watermill.LoggerAdapter
	closing <-chan struct{}
	log     outage.Log
	disk    outage.Log

	mu      sync.Mutex
	over    chan struct{} // closed when the outage ends; nil without an outage
	working sync.WaitGroup
}

// NewOutage returns an Outage whose waits and probes end when closing is closed.
func NewOutage(db *sql.DB, closing <-chan struct{}, logger watermill.LoggerAdapter) *Outage {
	return &Outage{db: db, logger: logger, closing: closing}
}

// Wait blocks during an outage, until it is over, ctx ends, the partition moves or the router closes.
func (o *Outage) Wait(ctx context.Context) error {
	o.mu.Lock()
	over := o.over
	o.mu.Unlock()
	if over == nil {
		return nil
	}
	select {
	case <-over:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-event.Stopping(ctx):
		return errStopping
	case <-o.closing:
		return fmt.Errorf("router: the database is away: %w", inbox.ErrInfrastructure)
	}
}

// Notice begins an outage if the error may mean that the database is unavailable. err is nil after a success.
func (o *Outage) Notice(err error) {
	var least time.Duration
	switch {
	case failure.DiskFull(err):
		o.disk.Failed(o.logger, diskFull, loggable(err), nil)
		least = outagePause
	case err == nil && !o.disk.FailedWithin(2*outagePause): // some rows still fit on a full disk
		o.disk.Ended(o.logger, diskFull, nil)
	}
	if !inbox.IsInfrastructure(err) || errors.Is(err, inbox.ErrBlocked) || failure.LostRace(err) {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	select {
	case <-o.closing:
		return
	default:
	}
	if o.over == nil {
		o.over = make(chan struct{})
		o.working.Go(func() { o.probe(least) })
	}
}

// probe ends the outage when the database accepts writes or the router closes. It first waits for the time least.
func (o *Outage) probe(least time.Duration) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	o.working.Go(func() {
		select {
		case <-o.closing:
			cancel()
		case <-ctx.Done():
		}
	})
	_ = backoff.Sleep(ctx, least) // the first round looks at ctx
	for {
		err := outbox.Reconnect(ctx, o.db)
		if err == nil {
			o.log.Ended(o.logger, databaseAway, nil)
		}
		if err == nil || ctx.Err() != nil {
			break
		}
		o.report(err)
		_ = backoff.Sleep(ctx, outagePause) // the next round looks at ctx
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	close(o.over)
	o.over = nil
}

// report logs why messages wait. A probe that got no connection from the pool says nothing about the database.
func (o *Outage) report(err error) {
	if errors.Is(err, context.DeadlineExceeded) && postgres.Exhausted(o.db) {
		o.log.Failed(o.logger, poolExhausted, err, watermill.LogFields{"max_open_connections": postgres.PoolLimit(o.db)})
		return
	}
	lines := databaseAway
	if postgres.IsFull(err) {
		lines = connectionsRefused
	}
	o.log.Failed(o.logger, lines, err, nil)
}

// Close waits for the probe. The caller must close the channel closing first.
func (o *Outage) Close() { o.working.Wait() }
