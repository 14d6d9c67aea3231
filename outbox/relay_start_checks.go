package outbox

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/internal/database/eventlog"
	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/outage"
)

//go:embed sql/sequence.sql
var sequenceSQL string

var cannotStart = outage.Lines{
	Begins: "The relay cannot start; trying again until it can",
	Lasts:  "The relay still cannot start",
	Ends:   "The relay has started",
}

// awaitStart takes the result of checkStart, and repeats that check until it passes. It returns false if stop comes first.
func (s *Subscriber) awaitStart(ctx context.Context, stop <-chan struct{}, err error) bool {
	var other outage.Log // a line about the full server must not hide a later reason
	for failures := 0; err != nil; failures++ {
		s.stats.databaseErrors.Add(1)
		if postgres.IsFull(err) {
			s.noteDatabase(err, true)
		} else if ctx.Err() == nil && s.closed.Err() == nil {
			other.Failed(s.logger, cannotStart, err, nil)
		}
		select {
		case <-time.After(s.config.pauseAfter(err, failures)):
			err = s.checkStart(ctx, s.config.StandBy)
		case <-stop:
			return false
		}
	}
	other.Ended(s.logger, cannotStart, nil)
	return true
}

// checkStart returns the reason why a relay may not start, if there is one.
func (s *Subscriber) checkStart(ctx context.Context, standBy bool) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.closed, func() { time.AfterFunc(postgres.LastWords, cancel) })()
	_, err := postgres.Attend(ctx, func(ctx context.Context) (any, error) { return nil, s.checkOutbox(ctx, standBy) }, s.db)
	return err
}

func (s *Subscriber) checkOutbox(ctx context.Context, standBy bool) error {
	if err := s.checkSequence(ctx); err != nil {
		return err
	}
	if err := s.checkBroker(ctx); err != nil {
		return fmt.Errorf("outbox: %w", outboxdb.Explain(err))
	}
	if standBy {
		return nil
	}
	return outboxdb.RequireRelays(ctx, s.db, s.config.Schema, "no relay starts. For timers and receipts, use the role carrier, a pipeline, or StandBy")
}

func (s *Subscriber) checkBroker(ctx context.Context) error {
	if s.toLog {
		return eventlog.Require(ctx, s.db, s.config.Schema, true)
	}
	return eventlog.RequireOutside(ctx, s.db, s.config.Schema)
}

// checkSequence fails if the sequence was reset below the stored positions. Later events would get positions that may have
// receipts already. Another cluster's transaction ids are only logged, because the relay then reads the outbox again.
func (s *Subscriber) checkSequence(ctx context.Context) error {
	var last, highest int64
	var foreign bool
	if err := postgres.QueryRow(ctx, s.db, postgres.Statement(sequenceSQL, s.config.Schema)).Scan(&last, &highest, &foreign); err != nil {
		return fmt.Errorf("outbox: check position sequence: %w", outboxdb.Explain(err))
	}
	if last < highest {
		return fmt.Errorf("%w: last value %d, highest position %d; %s", outboxdb.ErrSequenceBehind, last, highest, postgres.RenewalStep(s.config.Schema))
	}
	if foreign {
		s.logger.Error("Events bear transaction ids of another cluster", errors.New(postgres.RenewalStep(s.config.Schema)), nil)
	}
	return nil
}

// standBy waits until relays are the carrier again, or until stop. Its looks take the place of the reads that find timers.
func (s *Subscriber) standBy(stop, wake <-chan struct{}) {
	s.logger.Info("Debezium is the carrier: the relay sends nothing, and fires the timers", nil)
	s.stats.standsBy.Store(true)
	defer s.stats.standsBy.Store(false)
	for {
		ctx, cancel := context.WithTimeout(s.closed, s.config.Lease)
		debezium, lastTimer, err := outboxdb.ReadCarrier(ctx, s.db, s.config.Schema)
		cancel()
		if s.closed.Err() != nil {
			return
		}
		s.noteDatabase(err, true)
		s.stats.moved()
		if err == nil && !debezium {
			return
		}
		s.timers.Notice(lastTimer)
		select {
		case <-time.After(min(s.config.PollInterval, s.config.Lease)):
		case <-wake:
		case <-stop:
			return
		}
	}
}
