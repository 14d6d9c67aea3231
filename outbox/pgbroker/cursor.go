package pgbroker

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"math"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/google/uuid"

	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/database/presence"
)

const (
	clockSQL = `select {{schema}}.clock()`
	endSQL   = `select {{schema}}.log_end($1::text) from {{schema}}.require_anchor($2::text)`

	endLeasesSQL = `update {{schema}}.inbox_cursor set lease_until = {{schema}}.clock() where owner = $1::text::uuid and lease_until > {{schema}}.clock()`
)

var (
	//go:embed sql/take.sql
	takeSQL string
	//go:embed sql/save.sql
	saveSQL string
	//go:embed sql/find.sql
	findSQL string
	//go:embed sql/offer.sql
	offerSQL string
)

var errTaken = errors.New("another process reads the topic")

// place is how far a topic has been read. Its numbers hold only under its anchor.
type place struct {
	anchor    string
	next      int64     // the first unfinished event
	end       int64     // the topic's next event, as far as this process has heard
	readUntil time.Time // when the last event that was read had been sent
}

// cursor keeps a place from one reader to the next. Its methods return errTaken if another process has the cursor.
type cursor interface {
	take(ctx context.Context) (place, error)
	save(ctx context.Context, at place) (end int64, err error)
	release(ctx context.Context, at place, to *offer) error // to nil = to any process
	// watchOwners ends the leases of killed processes, and lets others end this one's lease if this process is killed.
	watchOwners(logger watermill.LoggerAdapter) (stop func())
}

// newCursor takes a nil process unless the subscription runs under Millrace's own consumer.
func (s *Subscriber) newCursor(topic string, process *roster.Process) cursor {
	if s.config.Consumer == "" {
		return &memoryCursor{broker: s.broker, topic: topic, made: s.made, left: place{next: math.MaxInt64}}
	}
	owner := uuid.NewString()
	if process != nil {
		owner = process.ID() // so that other processes can offer it the cursor
	}
	return storedCursor{
		broker: s.broker, consumer: s.config.Consumer, topic: topic, owner: owner, lease: s.config.Lease, offerTime: offerIntervals * s.config.SaveInterval,
	}
}

// storedCursor is a consumer's row in inbox_cursor.
type storedCursor struct {
	broker                 *Broker
	consumer, topic, owner string
	lease, offerTime       time.Duration
}

func (c storedCursor) take(ctx context.Context) (at place, err error) {
	err = c.ask(ctx, takeSQL, []any{c.lease.Milliseconds(), roster.ProcessName(), c.offerTime.Milliseconds()}, &at.next, &at.end, &at.anchor)
	return at, err
}

func (c storedCursor) save(ctx context.Context, at place) (end int64, err error) {
	err = c.ask(ctx, saveSQL, []any{c.lease.Milliseconds(), at.next, at.anchor}, &end)
	return end, err
}

func (c storedCursor) release(ctx context.Context, at place, to *offer) error {
	if to != nil {
		return c.ask(ctx, offerSQL, []any{c.offerTime.Milliseconds(), at.next, at.anchor, to.process, to.name}, &at.next)
	}
	return c.ask(ctx, saveSQL, []any{0, at.next, at.anchor}, &at.end)
}

func (c storedCursor) watchOwners(logger watermill.LoggerAdapter) (stop func()) {
	return presence.Watch(c.broker.db, c.broker.config.Schema, presence.Holder{
		Scope: presence.CursorScope, Name: func() string { return c.owner }, Release: c.endLeases, Logger: logger,
	})
}

// endLeases frees all cursors of another owner, and reports whether that owner had any.
func (c storedCursor) endLeases(ctx context.Context, owner string) (had bool, err error) {
	ended, err := postgres.Affected(postgres.Exec(ctx, c.broker.db, c.broker.statement(endLeasesSQL), owner))
	return ended > 0, err
}

func (c storedCursor) ask(ctx context.Context, template string, args []any, places ...any) error {
	err := c.broker.ask(ctx, template, append([]any{c.consumer, c.topic, c.owner}, args...), places...)
	if errors.Is(err, sql.ErrNoRows) {
		return errTaken
	}
	return err
}

// memoryCursor is a listener's cursor. It finds its place by time, because a failover may have given its numbers to other events.
type memoryCursor struct {
	broker *Broker
	topic  string
	made   time.Time
	left   place // where the last reader ended
}

func (c *memoryCursor) take(ctx context.Context) (at place, err error) {
	if at.readUntil = c.left.readUntil; at.readUntil.IsZero() {
		var now time.Time
		if err := c.broker.ask(ctx, clockSQL, nil, &now); err != nil {
			return at, err
		}
		at.readUntil = now.Add(-time.Since(c.made)) // a late answer makes this too early, never too late
	}
	err = c.broker.ask(ctx, findSQL, []any{c.topic, at.readUntil}, &at.next, &at.end, &at.anchor)
	at.next = min(at.next, c.left.next)
	return at, err
}

func (c *memoryCursor) save(ctx context.Context, at place) (end int64, err error) {
	err = c.broker.ask(ctx, endSQL, []any{c.topic, at.anchor}, &end)
	return end, err
}

func (c *memoryCursor) release(_ context.Context, at place, _ *offer) error {
	c.left = at
	return nil
}

// watchOwners does nothing, because a listener waits for no other process.
func (*memoryCursor) watchOwners(watermill.LoggerAdapter) (stop func()) { return func() {} }
