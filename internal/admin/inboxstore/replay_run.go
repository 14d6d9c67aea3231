package inboxstore

// This file works through the events of one replay. It runs no handler. It only releases each event, which makes the dead letter
// parked, and later reads from the inbox row what the consumer has made of it. An event passes these steps:
//
//	waiting    It is not released yet.
//	in flight  It is released, and has no result yet. MaxInFlight limits these events.
//	delayed    The consumer has parked it again, or it is blocked behind such an event. Its result may take hours, so it no
//	           longer counts as in flight. Most events skip this step.
//	finished   It is done, has failed, or was skipped.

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
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

const (
	// replayPage is how many events of a replay are read at once.
	replayPage = 500
	// delayedPage is how many delayed events one query for results includes. The others follow in later queries, so a large number of
	// them does not make a query slower.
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
	//go:embed sql/replay_in_flight.sql
	replayInFlightSQL string
)

// errNotSelected means that an event has changed since the selection was frozen.
var errNotSelected = errors.New("not what was selected")

// replayRun drives one replay while this process has its lease. It names each event by its number in the replay, ReplayEvent.N.
type replayRun struct {
	store  *Store
	config ReplayerConfig
	id     string
	lease  *lease.Row // statements name its end, Until, to prove that this process still has it

	// start reads these settings from the replay's row.
	by         inbox.By
	perSecond  float64
	maxRatio   float64
	minResults int64

	// These fields say how far the events are.
	waiting      []replayItem // the next events to release, up to replayPage
	lastRead     int64        // the next page of waiting events begins after this one
	readAll      bool         // there is no further page
	inFlight     map[int64]bool
	delayed      []int64        // a queue: collect asks for the first ones, and moves them to the end
	failing      map[int64]bool // the delayed events that count as failed until they have a result
	done, failed int64          // the results since the replay began or was resumed

	// These fields set the pace.
	nextRelease time.Time // when the rate allows the next event
	collected   time.Time // when collect last looked for results
	checked     time.Time // when check last asked the database
	paused      []string  // the consumers that were paused after the replay began or was resumed; their events must wait
}

// replayItem is an event that waits for its release.
type replayItem struct {
	n int64
	inbox.Ref
	deaths int // how often the event had been given up at its selection; another number shows that somebody else has replayed it since
}

// run drives the replay and returns its next state. For the state "stopped" it also returns the reason.
func (r *replayRun) run(ctx context.Context) (state, reason string, err error) {
	const running = "running"
	if err := r.start(ctx); err != nil {
		return running, "", err
	}
	for {
		if err := r.lease.Keep(ctx); err != nil { // renews the lease when that is due
			return running, "", err
		}
		if err := r.collect(ctx); err != nil {
			return running, "", err
		}
		if err := r.check(ctx); err != nil {
			return running, "", err
		}
		reason := r.tooManyFailed()
		mustStop := reason != ""
		if !mustStop {
			if err := r.releaseSome(ctx); err != nil {
				return running, "", err
			}
		}
		switch {
		case len(r.inFlight) > 0: // even a replay that must stop first waits for these results
		case mustStop:
			return "stopped", reason, nil
		case r.allReleased() && len(r.delayed) == 0:
			return "done", "", nil
		}
		if err := backoff.Sleep(ctx, r.sleepTime(mustStop)); err != nil {
			return running, "", err
		}
	}
}

// allReleased reports whether no event waits for its release any more.
func (r *replayRun) allReleased() bool { return r.readAll && len(r.waiting) == 0 }

// start reads the replay's settings and counts. It also reads the events that are still in flight from an earlier holder of the
// lease.
func (r *replayRun) start(ctx context.Context) error {
	r.inFlight, r.failing = map[int64]bool{}, map[int64]bool{}
	r.nextRelease = time.Now()
	row := postgres.QueryRow(ctx, r.store.db, r.store.SQL(replayCountsSQL), r.id)
	if err := row.Scan(&r.done, &r.failed, &r.maxRatio, &r.minResults, &r.perSecond, &r.by.Actor, &r.by.Reason); err != nil {
		return err
	}
	released, err := postgres.Collect(ctx, r.store.db, func(n *int64) []any { return []any{n} }, r.store.SQL(replayInFlightSQL), r.id)
	for _, n := range released {
		r.inFlight[n] = true
	}
	return err
}

// check reads which consumers are paused, once per PollInterval. It returns ErrReplayHeld if the lease is lost, which is also how
// an operator's stop shows. Without check, a replay that has nothing to release would notice a stop late.
func (r *replayRun) check(ctx context.Context) error {
	if time.Since(r.checked) < r.config.PollInterval {
		return nil
	}
	r.checked = time.Now()
	err := postgres.QueryRow(ctx, r.store.db, r.store.SQL(replayCheckSQL), r.id, r.lease.Until).Scan(pq.Array(&r.paused))
	if errors.Is(err, sql.ErrNoRows) {
		return ErrReplayHeld
	}
	return err
}

// collect records the results of released events, once per PollInterval. It asks for all events in flight, and for one page of the
// delayed ones. An event in flight that needs a later round becomes delayed, which makes room for the next event.
func (r *replayRun) collect(ctx context.Context) error {
	noneReleased := len(r.inFlight)+len(r.delayed) == 0
	if noneReleased || time.Since(r.collected) < r.config.PollInterval {
		return nil
	}
	r.collected = time.Now()
	page := r.delayed[:min(len(r.delayed), delayedPage)]
	numbers := append(slices.Collect(maps.Keys(r.inFlight)), page...)
	type result struct {
		n    int64
		what string // "done", "failed" or "skipped"; for a delayed event, "failing" if it has failed a round, and else "waits"
	}
	results, err := postgres.Collect(ctx, r.store.db, func(e *result) []any { return []any{&e.n, &e.what} },
		r.store.SQL(replayCollectSQL), r.id, pq.Array(numbers))
	if err != nil {
		return err
	}
	finished := map[int64]bool{}
	for _, e := range results {
		delete(r.failing, e.n) // the new result replaces the earlier one
		switch e.what {
		case "done":
			r.done++
		case "failed":
			r.failed++
		case "failing":
			r.failing[e.n] = true
		}
		finished[e.n] = e.what != "failing" && e.what != "waits"
		newlyDelayed := r.inFlight[e.n] && !finished[e.n]
		if newlyDelayed {
			r.delayed = append(r.delayed, e.n)
		}
		delete(r.inFlight, e.n)
	}
	// Move the page's unfinished events to the end, so that the next call asks for others.
	unfinished := slices.DeleteFunc(page, func(n int64) bool { return finished[n] })
	r.delayed = append(r.delayed[len(page):], unfinished...)
	return nil
}

// tooManyFailed returns the reason to stop the replay, or "" to continue.
func (r *replayRun) tooManyFailed() string {
	failed := r.failed + int64(len(r.failing))
	all := r.done + failed
	tooFewResults := all < r.minResults
	withinLimit := float64(failed) <= r.maxRatio*float64(all)
	if tooFewResults || withinLimit {
		return ""
	}
	return fmt.Sprintf("%d of %d events failed again, more than the share of %g", failed, all, r.maxRatio)
}

// releaseSome releases as many events as the rate and MaxInFlight allow.
func (r *replayRun) releaseSome(ctx context.Context) error {
	for len(r.inFlight) < r.config.MaxInFlight {
		now := time.Now()
		if now.Before(r.nextRelease) {
			return nil
		}
		// At a high rate, this loop could run for long. It returns in time for run to renew the lease and to collect results.
		mustRenew := r.lease.Age() > r.config.Lease/2
		mustCollect := len(r.inFlight) > 0 && now.Sub(r.collected) > 2*r.config.PollInterval
		if mustRenew || mustCollect {
			return nil
		}
		item, err := r.peek(ctx)
		if err != nil || item == nil {
			return err
		}
		if slices.Contains(r.paused, item.Consumer) { // all later events wait too, to keep the replay's order
			r.nextRelease = now.Add(r.config.PollInterval)
			return nil
		}
		released, err := r.release(ctx, *item)
		if err != nil {
			return err
		}
		r.waiting = r.waiting[1:]
		if !released { // the event was skipped, which uses none of the rate
			continue
		}
		if len(r.inFlight) == 0 { // the wait for results begins with this event
			r.collected = now
		}
		r.inFlight[item.n] = true
		r.nextRelease = r.nextRelease.Add(r.interval())
		if r.nextRelease.Before(now) { // do not make up for lost time with a burst
			r.nextRelease = now
		}
	}
	return nil
}

// interval is the time from one release to the next.
func (r *replayRun) interval() time.Duration {
	return time.Duration(float64(time.Second) / r.perSecond)
}

// peek returns the next event to release, or nil if there is none. The event stays in r.waiting. If that is empty, peek reads the
// next page.
func (r *replayRun) peek(ctx context.Context) (*replayItem, error) {
	if len(r.waiting) == 0 && !r.readAll {
		page, err := postgres.Collect(ctx, r.store.db, func(i *replayItem) []any {
			return []any{&i.n, &i.Consumer, &i.EventID, &i.deaths}
		}, r.store.SQL(replayNextSQL), r.id, r.lastRead, replayPage)
		if err != nil {
			return nil, err
		}
		r.waiting, r.readAll = page, len(page) < replayPage
	}
	if len(r.waiting) == 0 {
		return nil, nil
	}
	r.lastRead = r.waiting[0].n
	return &r.waiting[0], nil
}

// release makes a dead letter parked for its consumer, and returns true. If the event has changed since it was selected, release
// records it as skipped, and returns false. Both statements check the lease, so a process that has lost it changes nothing.
func (r *replayRun) release(ctx context.Context, item replayItem) (bool, error) {
	err := r.store.operate(ctx, func(ctx context.Context, tx *sql.Tx) error {
		replayed, err := r.store.ReplayIn(ctx, tx, item.Ref, r.by, r.id)
		if err != nil {
			return err
		}
		if !replayed {
			return errNotSelected
		}
		n, err := postgres.Affected(tx.ExecContext(ctx, r.store.SQL(replayReleasedSQL), r.id, item.n, item.Consumer, item.EventID, item.deaths, r.lease.Until))
		// No row means that the event was given up again since its selection, or that the lease is lost. The error undoes the release.
		if err == nil && n == 0 {
			err = errNotSelected
		}
		return err
	})
	if !errors.Is(err, errNotSelected) {
		return err == nil, err
	}
	// Record the skip. The statement returns no row if the lease is lost.
	var why string // only the replay's row needs the reason
	err = postgres.QueryRow(ctx, r.store.db, r.store.SQL(replaySkipSQL), r.id, item.n, r.lease.Until).Scan(&why)
	if errors.Is(err, sql.ErrNoRows) {
		err = ErrReplayHeld
	}
	return false, err
}

// sleepTime returns how long run waits before its next pass: until the next release is allowed, or else for PollInterval.
func (r *replayRun) sleepTime(stopping bool) time.Duration {
	until := r.config.PollInterval
	hasRoom := len(r.inFlight) < r.config.MaxInFlight
	if !stopping && hasRoom && !r.allReleased() {
		until = min(until, time.Until(r.nextRelease))
	}
	return max(until, time.Millisecond)
}
