// Package series publishes recurring events. Every process that declares a series tries each of its instants. The first to lock the
// series' row in outbox_series advances that row and publishes the tick, in one transaction. The others find the row advanced.
//
// The database stores no schedule and no payload. So a series ends with the last process that declares it.
package series

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/base/sentinel"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/loop"
	"github.com/millrace-go/millrace/internal/process/outage"
)

const (
	// poll is the longest pause between two looks at the database's clock, which can jump. It is also the pause after a failure.
	poll = time.Second

	// answerTimeout limits a look at the clock, and the transaction of a tick.
	answerTimeout = 30 * time.Second

	maxNameBytes = 255
)

var errClosed = sentinel.New(sentinel.Closed, "the pipeline or router is closed")

// Name identifies a series in all processes.
type Name struct{ Topic, Type, Key string }

// Series is the declaration of a series in one process.
type Series struct {
	Name

	// Next returns the first instant after the given time.
	Next func(after time.Time) time.Time

	// Publish writes the tick's event in the transaction of ctx.
	Publish func(ctx context.Context, tick Tick) error
}

// Tick is one event of a series.
type Tick struct {
	Name
	At, Now time.Time // its instant, and the database's time
}

// Set is the series of one process. Add and Close are safe for concurrent use. Only one goroutine may call Run or Step.
type Set struct {
	db     *sql.DB
	schema string
	filled chan struct{} // closed by the first Add

	mu      sync.Mutex
	tickers []*ticker
	closed  bool
}

// Slot is embedded in outbox.ContextPublisher. So handlers.Event finds the set of any handlers.Registrar, through its method Outbox.
type Slot struct{ set *Set }

func (s *Slot) slot() *Slot { return s }

// Holder is a type that embeds Slot.
type Holder interface{ slot() *Slot }

// NewSet returns an empty set, and puts it into the holder. It does not contact the database.
func NewSet(in Holder, db *sql.DB, schema string) *Set {
	set := &Set{db: db, schema: schema, filled: make(chan struct{})}
	in.slot().set = set
	return set
}

// Of returns the holder's set, or nil.
func Of(h Holder) *Set { return h.slot().set }

// Add declares a series, before or during Run.
func (s *Set) Add(series Series) error {
	for _, text := range []string{series.Key, series.Type} {
		if text == "" || len(text) > maxNameBytes || !postgres.IsText(text) {
			return fmt.Errorf("key and type must each have 1 to %d bytes of UTF-8 without U+0000", maxNameBytes)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.closed:
		return errClosed
	case slices.ContainsFunc(s.tickers, func(t *ticker) bool { return t.Name == series.Name }):
		return errors.New("it is declared already: give each schedule a key of its own")
	case len(s.tickers) == 0:
		close(s.filled)
	}
	s.tickers = append(s.tickers, &ticker{Series: series, db: s.db, schema: s.schema})
	return nil
}

// Close makes Add fail. To stop Run, end its context.
func (s *Set) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
}

// Run publishes ticks until ctx ends. It runs no statement while the set is empty.
func (s *Set) Run(ctx context.Context, logger watermill.LoggerAdapter) {
	select {
	case <-ctx.Done():
		return
	case <-s.filled:
	}
	loop.Repeat(ctx, func(ctx context.Context) (time.Duration, error) {
		untilNext, err := s.Step(ctx)
		return min(untilNext, poll), err
	}, logger, outage.Lines{
		Begins: "A series of recurring events cannot tick; trying again",
		Lasts:  "A series of recurring events still cannot tick",
		Ends:   "All series of recurring events can tick again",
	})
}

// Step publishes the ticks that are due. A series that fails does not stop the others, and does not count for untilNext, which is the
// longest duration if no series is left.
func (s *Set) Step(ctx context.Context) (untilNext time.Duration, err error) {
	s.mu.Lock()
	tickers := slices.Clone(s.tickers)
	s.mu.Unlock()
	untilNext = math.MaxInt64
	if len(tickers) == 0 {
		return untilNext, nil
	}
	now, err := s.clock(ctx)
	if err != nil {
		return untilNext, fmt.Errorf("series: read the clock: %w", explain(err))
	}
	var errs []error
	for _, t := range tickers {
		if t.due(now) {
			if err := t.advance(ctx); err != nil {
				errs = append(errs, fmt.Errorf("series %q of %s: %w", t.Key, t.Type, explain(err)))
				continue
			}
			now = t.looked
		}
		untilNext = min(untilNext, max(t.next.Sub(now), 0))
	}
	return untilNext, errors.Join(errs...)
}

func (s *Set) clock(ctx context.Context) (now time.Time, err error) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	err = postgres.QueryRow(ctx, s.db, postgres.Statement("select {{schema}}.clock()", s.schema)).Scan(&now)
	return now, err
}

func explain(err error) error {
	switch postgres.State(err) {
	case postgres.UndefinedTable, postgres.UndefinedSchema:
		return fmt.Errorf(`run "millrace migrate up": %w`, err)
	case postgres.InsufficientPrivilege:
		return fmt.Errorf(`the role needs the privileges of "millrace migrate grants --writer": %w`, err)
	}
	return err
}
