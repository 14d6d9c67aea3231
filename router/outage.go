package router

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/backoff"
	"github.com/millrace-go/millrace/internal/failure"
	outagelog "github.com/millrace-go/millrace/internal/outage"
	"github.com/millrace-go/millrace/internal/postgres"
	"github.com/millrace-go/millrace/outbox"
)

// outagePause is the time between two probes of an unavailable database. Each consumer adds little load to that, because it looks
// for parked events only every 8 s.
const outagePause = 2 * time.Second

var (
	databaseAway = outagelog.Lines{
		Begins: "The database is away; messages wait until it is back",
		Lasts:  "The database is still away",
		Ends:   "The database is back",
	}
	poolExhausted = outagelog.Lines{
		Begins: "All connections of the pool are in use; messages wait. If the database answers, raise SetMaxOpenConns",
		Lasts:  "All connections of the pool are still in use",
	}
)

// outage makes the messages of all consumers wait while the database is unavailable. One goroutine probes the database, instead
// of every message. An outage begins with an infrastructure error and ends when the database accepts writes.
type outage struct {
	db      *sql.DB
	logger  watermill.LoggerAdapter
	closing <-chan struct{}
	log     outagelog.Log

	mu      sync.Mutex
	over    chan struct{} // closed when the outage ends; nil without an outage
	working sync.WaitGroup
}

// middleware belongs inside Retry and outside Timeout, so that waiting does not use up the handler's time.
func (o *outage) middleware(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		if err := o.wait(msg.Context()); err != nil {
			return nil, err
		}
		produced, err := h(msg)
		o.notice(err)
		return produced, err
	}
}

// wait blocks during an outage, until it is over, ctx ends, the partition moves or the router closes.
func (o *outage) wait(ctx context.Context) error {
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
	case <-o.closing:
	}
	return fmt.Errorf("router: the database is away: %w", inbox.ErrInfrastructure)
}

// notice begins an outage if the error may mean that the database is unavailable.
func (o *outage) notice(err error) {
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
		o.working.Go(o.probe)
	}
}

// probe ends the outage when the database accepts writes or the router closes.
func (o *outage) probe() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	o.working.Go(func() {
		select {
		case <-o.closing:
			cancel()
		case <-ctx.Done():
		}
	})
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
func (o *outage) report(err error) {
	if errors.Is(err, context.DeadlineExceeded) && postgres.Exhausted(o.db) {
		o.log.Failed(o.logger, poolExhausted, err, watermill.LogFields{"max_open_connections": o.db.Stats().MaxOpenConnections})
		return
	}
	o.log.Failed(o.logger, databaseAway, err, nil)
}

// close waits for the probe. The caller must close the channel closing first.
func (o *outage) close() { o.working.Wait() }
