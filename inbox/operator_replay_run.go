package inbox

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/lease"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

const (
	// replayPage is how many events of a replay are read at once.
	replayPage = 500
	// delayedPage is how many delayed events one look for results covers. They take turns, so their number does not raise its cost.
	delayedPage = 100
)

var (
	//go:embed sql/replay_counts.sql
	replayCountsSQL string
	//go:embed sql/replay_check.sql
	replayCheckSQL string
	//go:embed sql/replay_renew.sql
	replayRenewSQL string
	//go:embed sql/replay_next.sql
	replayNextSQL string
	//go:embed sql/replay_released.sql
	replayReleasedSQL string
	//go:embed sql/replay_skip.sql
	replaySkipSQL string
	//go:embed sql/replay_collect.sql
	replayCollectSQL string
)

const replayInFlightSQL = `select n from {{schema}}.replay_event where replay_id = $1::uuid and result = 'released'`

// errNotSelected means that an event has changed since the selection was frozen.
var errNotSelected = errors.New("not what was selected")

// replayRun drives one replay while this process has its lease.
type replayRun struct {
	store  *Store
	config ReplayerConfig
	id     string
	lease  *lease.Row

	by           By
	perSecond    float64
	done, failed int64 // since it began or was resumed
	maxRatio     float64
	minResults   int64

	read      int64 // the last event that was read
	readAll   bool  // there are no more
	waiting   []replayItem
	inFlight  map[int64]bool
	delayed   []int64        // released events whose result needs a later round; they are not in flight
	failing   map[int64]bool // the delayed events that count as failed until they have a result
	next      time.Time      // when the next one may be released
	collected time.Time
	checked   time.Time
	paused    []string // consumers whose events wait
}

type replayItem struct {
	n int64
	Ref
	deaths int
}

// run drives the replay and returns its next state. For the state "stopped" it also returns the reason.
func (r *replayRun) run(ctx context.Context) (state, reason string, err error) {
	const running = "running"
	if err := r.start(ctx); err != nil {
		return running, "", err
	}
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return running, "", ctx.Err()
		case <-timer.C:
		}
		if err := r.lease.Keep(ctx); err != nil {
			return running, "", err
		}
		if err := r.collect(ctx); err != nil {
			return running, "", err
		}
		if err := r.check(ctx); err != nil {
			return running, "", err
		}
		reason := r.tooManyFailed()
		if reason == "" {
			if err := r.releaseSome(ctx); err != nil {
				return running, "", err
			}
		}
		switch {
		case len(r.inFlight) > 0:
		case reason != "":
			return "stopped", reason, nil
		case r.readAll && len(r.waiting) == 0 && len(r.delayed) == 0:
			return "done", "", nil
		}
		timer.Reset(r.pause(reason != ""))
	}
}

// start reads the replay's settings, and the events that earlier holders of the lease released.
func (r *replayRun) start(ctx context.Context) error {
	r.inFlight, r.failing = map[int64]bool{}, map[int64]bool{}
	r.next = time.Now()
	row := postgres.QueryRow(ctx, r.store.db, r.store.query(replayCountsSQL), r.id)
	if err := row.Scan(&r.done, &r.failed, &r.maxRatio, &r.minResults, &r.perSecond, &r.by.Actor, &r.by.Reason); err != nil {
		return err
	}
	released, err := postgres.Collect(ctx, r.store.db, func(n *int64) []any { return []any{n} }, r.store.query(replayInFlightSQL), r.id)
	for _, n := range released {
		r.inFlight[n] = true
	}
	return err
}

// check notices a stop also while nothing can be released, and reads which consumers are paused.
func (r *replayRun) check(ctx context.Context) error {
	if time.Since(r.checked) < r.config.PollInterval {
		return nil
	}
	r.checked = time.Now()
	err := postgres.QueryRow(ctx, r.store.db, r.store.query(replayCheckSQL), r.id, r.lease.Until).Scan(pq.Array(&r.paused))
	if errors.Is(err, sql.ErrNoRows) {
		return ErrReplayHeld
	}
	return err
}

// collect records the results of released events. An event that waits for a later round leaves room for the next one.
func (r *replayRun) collect(ctx context.Context) error {
	if len(r.inFlight)+len(r.delayed) == 0 || time.Since(r.collected) < r.config.PollInterval {
		return nil
	}
	r.collected = time.Now()
	page := r.delayed[:min(len(r.delayed), delayedPage)]
	numbers := append(slices.Collect(maps.Keys(r.inFlight)), page...)
	type result struct {
		n    int64
		what string
	}
	results, err := postgres.Collect(ctx, r.store.db, func(e *result) []any { return []any{&e.n, &e.what} },
		r.store.query(replayCollectSQL), r.id, pq.Array(numbers))
	if err != nil {
		return err
	}
	finished := map[int64]bool{}
	for _, e := range results {
		delete(r.failing, e.n)
		switch e.what {
		case "done":
			r.done++
		case "failed":
			r.failed++
		case "failing":
			r.failing[e.n] = true
		}
		finished[e.n] = e.what != "failing" && e.what != "waits"
		if r.inFlight[e.n] && !finished[e.n] {
			r.delayed = append(r.delayed, e.n)
		}
		delete(r.inFlight, e.n)
	}
	r.delayed = append(r.delayed[len(page):], slices.DeleteFunc(page, func(n int64) bool { return finished[n] })...)
	return nil
}

// tooManyFailed returns the reason to stop the replay, or "" to continue.
func (r *replayRun) tooManyFailed() string {
	failed := r.failed + int64(len(r.failing))
	all := r.done + failed
	if all < r.minResults || float64(failed) <= r.maxRatio*float64(all) {
		return ""
	}
	return fmt.Sprintf("%d of %d events failed again, more than the share of %g", failed, all, r.maxRatio)
}

// releaseSome releases as many events as the rate and MaxInFlight allow.
func (r *replayRun) releaseSome(ctx context.Context) error {
	for len(r.inFlight) < r.config.MaxInFlight {
		now := time.Now()
		if now.Before(r.next) || r.lease.Age() > r.config.Lease/2 {
			return nil
		}
		if len(r.inFlight) > 0 && now.Sub(r.collected) > 2*r.config.PollInterval {
			return nil // there may be results by now
		}
		item, err := r.first(ctx)
		if err != nil || item == nil {
			return err
		}
		if slices.Contains(r.paused, item.Consumer) {
			r.next = now.Add(r.config.PollInterval)
			return nil
		}
		released, err := r.release(ctx, *item)
		if err != nil {
			return err
		}
		r.waiting = r.waiting[1:]
		if !released {
			continue
		}
		if len(r.inFlight) == 0 {
			r.collected = now
		}
		r.inFlight[item.n] = true
		if r.next = r.next.Add(r.interval()); r.next.Before(now) {
			r.next = now
		}
	}
	return nil
}

// interval is the time from one release to the next.
func (r *replayRun) interval() time.Duration {
	return time.Duration(float64(time.Second) / r.perSecond)
}

// first returns the next event to release, or nil if there is none.
func (r *replayRun) first(ctx context.Context) (*replayItem, error) {
	if len(r.waiting) == 0 && !r.readAll {
		page, err := postgres.Collect(ctx, r.store.db, func(i *replayItem) []any {
			return []any{&i.n, &i.Consumer, &i.EventID, &i.deaths}
		}, r.store.query(replayNextSQL), r.id, r.read, replayPage)
		if err != nil {
			return nil, err
		}
		r.waiting, r.readAll = page, len(page) < replayPage
	}
	if len(r.waiting) == 0 {
		return nil, nil
	}
	r.read = r.waiting[0].n
	return &r.waiting[0], nil
}

// release makes an event due for its consumer, or records why it is skipped. Both need the lease.
func (r *replayRun) release(ctx context.Context, item replayItem) (bool, error) {
	err := r.store.operate(ctx, func(ctx context.Context, tx *sql.Tx) error {
		replayed, err := r.store.replay(ctx, tx, item.Ref, r.by, r.id)
		if err != nil {
			return err
		}
		if !replayed {
			return errNotSelected
		}
		n, err := postgres.Affected(tx.ExecContext(ctx, r.store.query(replayReleasedSQL), r.id, item.n, item.Consumer, item.EventID, item.deaths, r.lease.Until))
		if err == nil && n == 0 {
			err = errNotSelected
		}
		return err
	})
	if !errors.Is(err, errNotSelected) {
		return err == nil, err
	}
	var why string
	err = postgres.QueryRow(ctx, r.store.db, r.store.query(replaySkipSQL), r.id, item.n, r.lease.Until).Scan(&why)
	if errors.Is(err, sql.ErrNoRows) {
		err = ErrReplayHeld
	}
	return false, err
}

// pause returns how long to wait for the next release or for results.
func (r *replayRun) pause(stopping bool) time.Duration {
	until := r.config.PollInterval
	if !stopping && len(r.inFlight) < r.config.MaxInFlight && (len(r.waiting) > 0 || !r.readAll) {
		until = min(until, time.Until(r.next))
	}
	return max(until, time.Millisecond)
}
