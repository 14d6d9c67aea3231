package ledger

import (
	"cmp"
	"context"
	"crypto/sha256"
	"database/sql"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/google/uuid"

	"github.com/millrace-go/millrace/internal/consumer/columns"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

// haltPoll is how often a repair or a refill looks for an operator's order to halt.
const haltPoll = 250 * time.Millisecond

const refillCreatedSQL = "select created_at from {{schema}}.ledger_refill where id = $1::uuid"

var (
	//go:embed sql/refill_begin.sql
	refillBeginSQL string
	//go:embed sql/refill_progress.sql
	refillProgressSQL string
	//go:embed sql/refill_claim.sql
	refillClaimSQL string
)

// refillEndSQL gives the lease on a refill back.
const refillEndSQL = `update {{schema}}.ledger_refill set done = $2::bigint, ended = ended or $3::boolean, lease_until = null where id = $1::uuid`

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
	Ranges      []OffsetRange `json:"ranges"`
	NotReceived bool          `json:"not_received,omitempty"`
	AsOf        string        `json:"as_of"`
	New         bool          `json:"new"`

	Handled bool      `json:"handled,omitempty"`
	Since   time.Time `json:"since,omitzero"`
	Until   time.Time `json:"until,omitzero"`
	// With EventIDs, NamedUntil replaces Until. A release that knows no ids then refuses the job, and does not finish it for all events.
	EventIDs   []string  `json:"event_ids,omitempty"`
	NamedUntil time.Time `json:"named_until,omitzero"`

	Skipped bool   `json:"skipped,omitempty"`
	Type    string `json:"type,omitempty"`
	Peer    string `json:"peer,omitempty"`
	Archive string `json:"archive,omitempty"` // absolute; "" if it has nothing for the consumer
	Unread  int    `json:"unread,omitempty"`  // how many of its files could not be read
}

// begin records the refill as a job, if it has events.
func (r *refillRun) begin(ctx context.Context) error {
	request := storedRefill{
		Ranges: r.request.Ranges, AsOf: r.request.AsOf, New: r.request.New, Peer: r.request.Peer,
		Skipped: r.request.Skipped, Type: r.request.Type, NotReceived: r.request.NotReceived,
		Handled: r.request.Handled, Since: r.request.Since.UTC(), Until: r.request.Until.UTC(),
	}
	if len(r.request.EventIDs) > 0 {
		request.EventIDs, request.NamedUntil, request.Until = r.request.EventIDs, request.Until, time.Time{}
	}
	if r.archive != nil {
		dir, err := filepath.Abs(r.request.Archive)
		if err != nil {
			return err
		}
		request.Archive, request.Unread = dir, len(r.report.Unread)
	}
	stored, err := json.Marshal(request)
	if err != nil {
		return err
	}
	r.stored = request
	id := uuid.Must(uuid.NewV7()).String()
	_, err = postgres.Exec(ctx, r.db, r.query(refillBeginSQL), id, r.request.name(), r.request.Topic, string(stored),
		r.request.By.Actor, r.request.By.Reason, r.report.Found, r.config.Lease.Milliseconds())
	if err == nil && r.report.Found > 0 {
		r.report.RefillID = id
	}
	return err
}

// drive adds the events of all keys, unless an operator halts it.
func (r *refillRun) drive(ctx context.Context) error {
	err := r.asJob(ctx, true, func(ctx context.Context) error {
		if err := errors.Join(r.hold(ctx), ctx.Err()); err != nil {
			return err
		}
		if err := r.fill(ctx, r.keys); err != nil {
			return err
		}
		return r.handOver(ctx)
	})
	if errors.Is(err, errNoUptake) {
		err = r.withdraw(ctx)
	}
	if !errors.Is(err, ErrCancelled) {
		return errors.Join(err, r.end(ctx, r.done.Load(), err == nil))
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

// handOver leaves all keys to the consumer.
func (r *refillRun) handOver(ctx context.Context) error {
	if err := r.awaitAhead(ctx); err != nil {
		return err
	}
	if err := r.releaseAll(ctx); err != nil {
		return err
	}
	return r.awaitUptake(ctx)
}

// releaseAll also frees the keys that an interrupted refill has left blocked.
func (r *refillRun) releaseAll(ctx context.Context) error {
	return r.store.ReleaseRefilled(ctx, r.request.Consumer, r.request.Topic, nil)
}

func (p *refillPlan) end(ctx context.Context, done int64, ended bool) error {
	ctx, cancel := postgres.Settling(ctx)
	defer cancel()
	_, err := postgres.Exec(ctx, p.db, p.query(refillEndSQL), p.report.RefillID, done, ended)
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
	request.Ranges, request.AsOf, request.New, request.Peer, request.Archive = stored.Ranges, stored.AsOf, stored.New, stored.Peer, stored.Archive
	request.Skipped, request.Type, request.NotReceived = stored.Skipped, stored.Type, stored.NotReceived
	request.Handled, request.Since, request.Until, request.EventIDs = stored.Handled, stored.Since, cmp.Or(stored.Until, stored.NamedUntil), stored.EventIDs
	if stored.Peer != "" {
		request.Consumer = strings.TrimPrefix(request.Consumer, stored.Peer+"/")
	}
	p, err := l.newRefillPlan(request)
	p.report.RefillID = parsed.String()
	if err != nil {
		return errors.Join(err, p.end(ctx, done, false))
	}
	run, err := newRefillRun(ctx, p)
	if err != nil {
		return err
	}
	run.stored = stored
	run.done.Store(done)
	return run.finish(ctx)
}

// finish adds the remaining events of each key that has begun, and ends the job. Otherwise such a key would take its first event and
// then skip to the newest. It does not wait for the consumer, which may be the reason for the cancellation.
func (r *refillRun) finish(ctx context.Context) error {
	r.logger.Info("Refill is cancelled, and finishes the keys that it has begun", watermill.LogFields{"consumer": r.request.name(), "topic": r.request.Topic})
	err := r.asJob(ctx, false, func(ctx context.Context) error {
		if err := r.planAgain(ctx); err != nil {
			return err
		}
		begun, err := r.begun(ctx)
		if err != nil {
			return err
		}
		if err := r.load(ctx, begun); err != nil {
			return err
		}
		r.room = math.MaxInt
		if err := r.fill(ctx, slices.DeleteFunc(r.keys, func(k *lostKey) bool { return !begun(k.key) })); err != nil {
			return err
		}
		return r.releaseAll(ctx)
	})
	return errors.Join(err, r.end(ctx, r.done.Load(), err == nil))
}

// planAgain finds the events that are still missing. It refuses an archive that this process cannot read as the first one could.
func (r *refillRun) planAgain(ctx context.Context) error {
	if r.stored.Archive != "" {
		if _, err := os.Stat(r.stored.Archive); err != nil {
			return fmt.Errorf("cancel it where its archive can be read: %w", err)
		}
	}
	p, err := r.newRefillPlan(r.request)
	if err == nil {
		err = p.find(ctx)
	}
	if err != nil {
		return err
	}
	if p.archive != nil && len(p.archive.Damaged) > r.stored.Unread {
		return fmt.Errorf("repair its archive, or run it again: %s", strings.Join(p.archive.Damaged, "; "))
	}
	r.inbox, r.keys, r.archive, r.topic, r.order = p.inbox, p.keys, p.archive, p.topic, p.order
	return nil
}

// begun returns a function that reports whether the refill has begun a key. Events without a key can be the whole topic, so a cancel
// would stop nothing. They count only if they were handled before, because a part of them would then bring back old values.
func (r *refillRun) begun(ctx context.Context) (func(key *string) bool, error) {
	var created time.Time
	if err := postgres.QueryRow(ctx, r.db, r.query(refillCreatedSQL), r.report.RefillID).Scan(&created); err != nil {
		return nil, err
	}
	hashes, err := r.inbox.Begun(ctx, created)
	return func(key *string) bool {
		if key == nil || *key == columns.NoKey && !r.request.Handled {
			return false
		}
		hash := sha256.Sum256([]byte(*key))
		return hashes[string(hash[:])]
	}, err
}
