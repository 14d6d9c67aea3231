package inbox

// This file ends the claims of a dead process early, so that its events need not wait for the whole ClaimTime.
//
// A process that has claims sends a heartbeat to the table inbox_process. Without one for roster.Silence, the process is silent,
// and its claims are orphans. Every subscription of another process searches for orphans, and makes their events due.
//
// A silent process may still be alive. Ending its claim is as safe as a claim that expires: the event still takes effect once. But
// that process's round is wasted, so in doubt a subscription waits.

import (
	"context"
	"database/sql"
	_ "embed"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

//go:embed sql/orphans.sql
var orphansSQL string

const (
	// busyHeartbeat is the time between the heartbeats of a process that has claims. It is so short that several heartbeats can fail
	// before the process counts as silent.
	busyHeartbeat = 2 * time.Second
	// latePoll is how late the answer to a poll must be to suggest an outage of the database. A shorter outage cannot make a process
	// with claims look silent.
	latePoll = 4 * time.Second
	// reportTime is how long a search waits after an outage. All processes look silent then, and need time for their next heartbeat.
	// A subscription also waits that long after its start, because an outage may just have ended.
	reportTime = 7 * time.Second
	// searchPause is the time until the next search, if a search has failed or has left orphans.
	searchPause = 4 * time.Second
)

// sendHeartbeats sends a heartbeat every busyHeartbeat while the subscription is working on events, until stop is called. It
// continues during a shutdown, because running handlers keep their claims.
func sendHeartbeats(s *setup, inProgress *working) (stop func()) {
	ctx, cancel := context.WithCancel(s.life.statements)
	var sending sync.WaitGroup
	sending.Go(func() {
		for s.process != nil && backoff.Sleep(ctx, busyHeartbeat/2) == nil {
			hasClaims := len(inProgress.list()) > 0
			if !hasClaims {
				continue
			}
			// Refresh sends nothing if the last heartbeat is younger than busyHeartbeat. A failure is logged only for debugging, because
			// the process's regular heartbeat reports an outage.
			if err := s.process.Refresh(ctx, busyHeartbeat); err != nil {
				s.logger.Debug("A heartbeat has failed", watermill.LogFields{"error": err.Error()})
			}
		}
	})
	return func() {
		cancel()
		sending.Wait()
	}
}

// orphanSearch decides when a subscription searches for orphans. A search reads all parked events that are not due, so it runs only
// for a reason: another process has fallen silent, or an earlier search has left orphans.
type orphanSearch struct {
	*setup

	polled    time.Time // when the database last answered a poll
	silence   time.Time // the latest heartbeat of any silent process, according to that poll
	wanted    bool      // there is a reason to search
	notBefore time.Time // the earliest time for the next search

	// locked lists the orphans whose rows were locked at the previous search. A lock shows that their process was alive. So the next
	// search leaves them too, and the process has time to store its result.
	locked []string
}

// shouldSearch notes the answer to a poll, and reports whether to search now. silence is the latest heartbeat of any silent
// process, so it changes when another process falls silent. interval is the normal time between two polls.
func (o *orphanSearch) shouldSearch(silence time.Time, interval time.Duration) bool {
	now := time.Now()
	afterOutage := now.Sub(o.polled) > interval+latePoll
	if afterOutage {
		o.notBefore = now.Add(reportTime)
	}
	silenceChanged := !silence.Equal(o.silence)
	o.wanted = o.wanted || silenceChanged
	o.polled, o.silence = now, silence
	return o.wanted && !now.Before(o.notBefore)
}

// findFirstOrphans checks at the subscription's start whether there are orphans, and plans a search if so. Polls cannot reveal them
// all, because the row of a process that died long ago may be gone from inbox_process.
func (o *orphanSearch) findFirstOrphans(ctx context.Context) {
	const endClaims = false // an outage may just have ended, so living processes may still look silent
	found, err := o.searchOrphans(ctx, endClaims)
	now := time.Now()
	o.polled, o.notBefore, o.wanted = now, now.Add(reportTime), len(found) > 0 || err != nil
}

// endOrphans searches for orphans and ends them. It reports whether it has made an event due.
func (o *orphanSearch) endOrphans(ctx context.Context) bool {
	const endClaims = true
	found, err := o.searchOrphans(ctx, endClaims)
	ended := 0
	if err == nil {
		o.locked = nil // the loop below lists the rows that are locked now
	} else if ctx.Err() == nil {
		o.logger.Info("Cannot search for the claims of silent processes; trying again", watermill.LogFields{"topic": o.topic, "error": err.Error()})
	}
	for _, claim := range found {
		switch {
		case claim.locked:
			o.locked = append(o.locked, claim.id)
		case claim.ended:
			ended++
		}
	}
	orphansLeft := ended < len(found)
	o.wanted = err != nil || orphansLeft
	if o.wanted {
		o.notBefore = time.Now().Add(searchPause)
	}
	if ended > 0 {
		o.logger.Info("Parked events are released, because their process sends no heartbeat", watermill.LogFields{"topic": o.topic, "events": ended})
	}
	return ended > 0
}

// orphan is a row of orphans.sql.
type orphan struct {
	id     string
	locked bool // another transaction has locked the event's row
	ended  bool // the search has ended the claim
}

// searchOrphans returns the claims of silent processes. With end, it also ends them, unless their rows are locked now or were
// locked at the previous search. A process that has not declared itself in inbox_process does not search.
func (o *orphanSearch) searchOrphans(ctx context.Context, end bool) (found []orphan, err error) {
	if o.process == nil {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, postgres.SettleTimeout)
	defer cancel()
	_, declared, err := o.process.Declared(ctx, o.config.Consumer, o.topic)
	if !declared {
		return nil, err
	}
	err = ShortTx.Run(ctx, o.store.db, func(tx *sql.Tx) (err error) {
		found, err = postgres.Collect(ctx, tx, func(r *orphan) []any { return []any{&r.id, &r.locked, &r.ended} }, o.store.SQL(orphansSQL),
			o.config.Consumer, o.topic, o.process.ID(), roster.Silence.Milliseconds(), end, pq.Array(o.locked))
		return err
	})
	if err != nil {
		return nil, err
	}
	return found, nil
}
