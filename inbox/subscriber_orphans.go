package inbox

// A claim ends with its process. A subscription that has claims keeps its process's heartbeat fresh, and each subscription ends the
// orphans: the claims of other processes that have fallen silent. A silent process may be alive. That is as safe as a claim that
// expires, but the process's round is lost, so in doubt a subscription waits.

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
	// busyHeartbeat is the time between the heartbeats of a process that has claims. Several can fail within roster.Silence.
	busyHeartbeat = 2 * time.Second
	// latePoll is the delay of a poll that counts as an outage. A shorter outage makes no busy process silent.
	latePoll = 4 * time.Second
	// reportTime is how long other processes get for a heartbeat after an outage. A subscription also waits that long after its start,
	// because it cannot know what came before.
	reportTime = 7 * time.Second
	// searchPause follows a search that has left orphans.
	searchPause = 4 * time.Second
)

// sendHeartbeats runs until stop is called. It outlasts the start of a shutdown, as the claims do.
func (s *parkedSubscription) sendHeartbeats() (stop func()) {
	ctx, cancel := context.WithCancel(s.statements)
	var sending sync.WaitGroup
	sending.Go(func() {
		for s.process != nil && backoff.Sleep(ctx, busyHeartbeat/2) == nil {
			if len(s.working.list()) == 0 {
				continue
			}
			if err := s.process.Refresh(ctx, busyHeartbeat); err != nil { // the regular heartbeat reports an outage
				s.logger.Debug("A heartbeat has failed", watermill.LogFields{"error": err.Error()})
			}
		}
	})
	return func() { cancel(); sending.Wait() }
}

// orphanSearch decides when a subscription searches for orphans. No index finds them, so a search needs a reason.
type orphanSearch struct {
	polled    time.Time // the latest poll that the database has answered
	silence   time.Time // as in hint
	wanted    bool
	notBefore time.Time
	locked    []string // at the previous search; their process was alive, and gets time to store its result
}

// due takes the answer to a poll, and reports whether to search now.
func (o *orphanSearch) due(silence time.Time, interval time.Duration) bool {
	now := time.Now()
	if now.Sub(o.polled) > interval+latePoll {
		o.notBefore = now.Add(reportTime)
	}
	o.wanted = o.wanted || !silence.Equal(o.silence)
	o.polled, o.silence = now, silence
	return o.wanted && !now.Before(o.notBefore)
}

// findFirstOrphans looks for orphans without ending them. No poll would tell of a process whose declaration is deleted already.
func (s *parkedSubscription) findFirstOrphans(ctx context.Context) {
	found, err := s.searchOrphans(ctx, false)
	now := time.Now()
	s.orphans = orphanSearch{polled: now, notBefore: now.Add(reportTime), wanted: len(found) > 0 || err != nil}
}

// endOrphans reports whether it has made an event due.
func (s *parkedSubscription) endOrphans(ctx context.Context) bool {
	found, err := s.searchOrphans(ctx, true)
	o, ended := &s.orphans, 0
	if err == nil {
		o.locked = nil
	} else if ctx.Err() == nil {
		s.logger.Info("Cannot search for the claims of silent processes; trying again", watermill.LogFields{"topic": s.topic, "error": err.Error()})
	}
	for _, claim := range found {
		switch {
		case claim.locked:
			o.locked = append(o.locked, claim.id)
		case claim.ended:
			ended++
		}
	}
	if o.wanted = err != nil || ended < len(found); o.wanted {
		o.notBefore = time.Now().Add(searchPause)
	}
	if ended > 0 {
		s.logger.Info("Parked events are released, because their process sends no heartbeat", watermill.LogFields{"topic": s.topic, "events": ended})
	}
	return ended > 0
}

// orphan is a row of orphans.sql.
type orphan struct {
	id            string
	locked, ended bool
}

func (s *parkedSubscription) searchOrphans(ctx context.Context, end bool) (found []orphan, err error) {
	if s.process == nil {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, postgres.SettleTimeout)
	defer cancel()
	if _, declared, err := s.process.Declared(ctx, s.config.Consumer, s.topic); !declared {
		return nil, err
	}
	err = shortTx.Run(ctx, s.store.db, func(tx *sql.Tx) (err error) {
		found, err = postgres.Collect(ctx, tx, func(o *orphan) []any { return []any{&o.id, &o.locked, &o.ended} }, s.store.query(orphansSQL),
			s.config.Consumer, s.topic, s.process.ID(), roster.Silence.Milliseconds(), end, pq.Array(s.orphans.locked))
		return err
	})
	if err != nil {
		return nil, err
	}
	return found, nil
}
