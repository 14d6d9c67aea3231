package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
)

// These constants describe the backlog of "faults".
const (
	backlogConsumers = 6
	backlogKeys      = 500
	backlogBytes     = 20_000 // of an event
	maxBacklogEvents = 100_000
	slowHandlerTime  = 20 * time.Millisecond
)

// startBehindBacklog starts a new process, so the peak of its memory belongs to the backlog. Its handlers are slow at first, which lets
// a subscriber read as far ahead as it wants.
func (t *faultTurn) startBehindBacklog() []step {
	return []step{t.stop, t.writeBacklog, t.set(slow), t.start, sleep(t.duration), t.clear(slow), t.awaitBacklog, t.notePeak}
}

// writeBacklog also gives the service's next start its further consumers.
func (t *faultTurn) writeBacklog(ctx context.Context) error {
	t.consumers = backlogConsumers
	t.expected = expectation{effects: t.backlogEvents * backlogConsumers, keys: backlogKeys * backlogConsumers}
	err := batches(t.backlogEvents, func(numbers []int) error { return t.writeLargeEvents(ctx, numbers) })
	if err != nil {
		return err
	}
	return t.exec(ctx, "analyze")
}

func (t *faultTurn) writeLargeEvents(ctx context.Context, numbers []int) error {
	tx, err := t.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback() //nolint:errcheck // an earlier error is returned, or the transaction has committed
	note := strings.Repeat("x", backlogBytes)
	for _, n := range numbers {
		msg, err := change{Event: n, Order: aggregate(n, backlogKeys), Note: note}.message()
		if err != nil {
			return err
		}
		if err := t.service.publish(tx, t.topic, msg); err != nil {
			return err
		}
	}
	return tx.Commit()
}

func (t *faultTurn) awaitBacklog(ctx context.Context) error {
	began := time.Now()
	err := t.settle(ctx, recoveryPatience, func(ctx context.Context) (effects int, err error) {
		err = t.db.QueryRowContext(ctx, "select count(distinct n) from effects where n >= 0").Scan(&effects)
		return effects, err
	})
	t.outcome.WaitSeconds = time.Since(began).Seconds()
	return err
}

func (t *faultTurn) notePeak(context.Context) error {
	peak, err := t.process.PeakRSS()
	if errors.Is(err, errors.ErrUnsupported) { // it is only told on Linux
		return nil
	}
	if err != nil {
		return fmt.Errorf("read the peak of memory: %w", err)
	}
	t.outcome.PeakMiB = float64(peak) / (1 << 20)
	return nil
}
