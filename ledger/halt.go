package ledger

import (
	"context"
	"crypto/sha256"
	"database/sql"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/google/uuid"

	"github.com/millrace-go/millrace/internal/postgres"
)

// haltPoll is how often a repair or a refill looks for an operator's order to halt.
const haltPoll = 250 * time.Millisecond

var (
	//go:embed sql/refill_begin.sql
	refillBeginSQL string
	//go:embed sql/refill_progress.sql
	refillProgressSQL string
	//go:embed sql/refill_end.sql
	refillEndSQL string
	//go:embed sql/refill_claim.sql
	refillClaimSQL string
	//go:embed sql/refill_begun.sql
	refillBegunSQL string
)

var (
	// ErrStopped means that an operator has stopped a repair or a refill, through package job. The same call continues it.
	ErrStopped = errors.New("stopped")
	// ErrCancelled means that an operator has cancelled a repair or a refill. A refill has first finished each key that it had begun.
	ErrCancelled = errors.New("cancelled")
)

// untilHalted runs work, and ends its context when order returns a row of job_halt. The orders are read on another goroutine, so
// they also reach work that waits for the broker.
func (l *Ledger) untilHalted(ctx context.Context, work func(context.Context) error, order func(context.Context) postgres.Row) error {
	working, halt := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		for failing := false; ; {
			select {
			case <-working.Done():
				return
			case <-time.After(haltPoll):
			}
			var cancel bool
			var actor, reason string
			err := order(working).Scan(&cancel, &actor, &reason)
			switch {
			case err == nil && cancel:
				halt(fmt.Errorf("%w by %s: %s", ErrCancelled, actor, reason))
			case err == nil:
				halt(fmt.Errorf("%w by %s: %s", ErrStopped, actor, reason))
			case !errors.Is(err, sql.ErrNoRows) && working.Err() == nil && !failing:
				l.logger.Error("Cannot read whether the job is to stop; trying again", err, nil)
			}
			failing = !errors.Is(err, sql.ErrNoRows)
		}
	})
	err := work(working)
	halt(nil)
	watching.Wait()
	if cause := context.Cause(working); err != nil && (errors.Is(cause, ErrStopped) || errors.Is(cause, ErrCancelled)) {
		return cause
	}
	return err
}

// storedRefill is the part of a RefillRequest that finds the same events again.
type storedRefill struct {
	Ranges []OffsetRange `json:"ranges"`
	AsOf   string        `json:"as_of"`
	New    bool          `json:"new"`
}

// begin records the refill as a job, if it has events.
func (r *refillRun) begin(ctx context.Context) error {
	stored, err := json.Marshal(storedRefill{r.request.Ranges, r.report.AsOf, r.request.New})
	if err != nil {
		return err
	}
	r.request.AsOf = r.report.AsOf
	id := uuid.Must(uuid.NewV7()).String()
	_, err = postgres.Exec(ctx, r.db, r.query(refillBeginSQL), id, r.request.Consumer, r.request.Topic, string(stored),
		r.request.By.Actor, r.request.By.Reason, r.report.Found, r.config.Lease.Milliseconds())
	if err == nil && r.report.Found > 0 {
		r.report.RefillID = id
	}
	return err
}

// drive adds the events of all keys, unless an operator halts it.
func (r *refillRun) drive(ctx context.Context, keys []*lostKey) error {
	err := r.asJob(ctx, true, func(ctx context.Context) error {
		if err := errors.Join(r.hold(ctx, keys), ctx.Err()); err != nil {
			return err
		}
		if err := r.fill(ctx, keys); err != nil {
			return err
		}
		return r.releaseAll(ctx)
	})
	if !errors.Is(err, ErrCancelled) {
		return errors.Join(err, r.end(ctx, err == nil))
	}
	if unfinished := r.finish(ctx); unfinished != nil {
		return unfinished
	}
	return err
}

// asJob runs work while it stores the progress and keeps the job's lease. That lease only shows that a process is at work: it fences
// nothing, because adding an event twice does no harm.
func (r *refillRun) asJob(ctx context.Context, haltable bool, work func(context.Context) error) error {
	return r.untilHalted(ctx, work, func(ctx context.Context) postgres.Row {
		return postgres.QueryRow(ctx, r.db, r.query(refillProgressSQL), r.report.RefillID, r.done.Load(), r.config.Lease.Milliseconds(), haltable)
	})
}

// releaseAll also frees the keys that an interrupted refill has left blocked.
func (r *refillRun) releaseAll(ctx context.Context) error {
	return r.store.ReleaseRefilled(ctx, r.request.Consumer, r.request.Topic, nil)
}

func (r *refillRun) end(ctx context.Context, ended bool) error {
	ctx, cancel := postgres.Settling(ctx)
	defer cancel()
	_, err := postgres.Exec(ctx, r.db, r.query(refillEndSQL), r.report.RefillID, r.done.Load(), ended)
	return err
}

// FinishRefill finishes the keys that a cancelled refill has begun. It does nothing if the refill is not cancelled, has ended, or has a
// process that drives it. You need not call it: job.Control.Cancel does.
func (l *Ledger) FinishRefill(ctx context.Context, refillID string) error {
	if err := l.finishRefill(ctx, refillID); err != nil {
		return fmt.Errorf("ledger: finish refill %s: %w", refillID, err)
	}
	return nil
}

func (l *Ledger) finishRefill(ctx context.Context, id string) error {
	parsed, err := uuid.Parse(id)
	if err != nil {
		return ErrNotFound
	}
	var (
		request RefillRequest
		encoded []byte
		stored  storedRefill
		done    int64
	)
	err = postgres.QueryRow(ctx, l.db, l.query(refillClaimSQL), parsed.String(), l.config.Lease.Milliseconds()).
		Scan(&request.Consumer, &request.Topic, &encoded, &done)
	if errors.Is(err, sql.ErrNoRows) {
		return nil
	}
	if err == nil {
		err = json.Unmarshal(encoded, &stored)
	}
	if err != nil {
		return err
	}
	request.Ranges, request.AsOf, request.New = stored.Ranges, stored.AsOf, stored.New
	request.setDefaults()
	run, err := l.newRefillRun(request, &RefillReport{RefillID: parsed.String()})
	if err != nil {
		return err
	}
	run.done.Store(done)
	return run.finish(ctx)
}

// finish adds the remaining events of each key that has begun, and ends the job. Otherwise such a key would take its first event and
// then skip to the newest. It does not wait for the consumer, which may be the reason for the cancellation.
func (r *refillRun) finish(ctx context.Context) error {
	r.logger.Info("Refill is cancelled, and finishes the keys that it has begun", watermill.LogFields{"consumer": r.request.Consumer, "topic": r.request.Topic})
	err := r.asJob(ctx, false, func(ctx context.Context) error {
		keys, _, err := r.lost(ctx, &r.request)
		if err != nil {
			return err
		}
		begun := map[string]bool{}
		err = postgres.Each(ctx, r.db, r.query(refillBegunSQL), []any{r.report.RefillID, r.request.Consumer, r.request.Topic}, func(scan postgres.Scan) error {
			var hash []byte
			err := scan(&hash)
			begun[string(hash)] = true
			return err
		})
		if err != nil {
			return err
		}
		keys = slices.DeleteFunc(keys, func(k *lostKey) bool {
			if k.key == nil {
				return true
			}
			hash := sha256.Sum256([]byte(*k.key))
			return !begun[string(hash[:])]
		})
		r.room = math.MaxInt
		if err := r.fill(ctx, keys); err != nil {
			return err
		}
		return r.releaseAll(ctx)
	})
	return errors.Join(err, r.end(ctx, err == nil))
}
