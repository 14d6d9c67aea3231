package outbox

// A relay cannot tell its own broken network from an outage of the broker. So if it can send nothing while another relay has no shard,
// it ends its session, and that relay gets the shard. Its next session ranks last. If the broker is down for all, the relays take turns.

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

// longestTurn limits how long a relay tries before it gives way. Its first turn lasts maxSilence. Each further turn without an answer
// lasts twice as long, so that a long outage fills no log.
const longestTurn = 2 * time.Minute

var errGaveWay = errors.New("the relay has given its shard to another")

// turn tracks for how long a session has been unable to send.
type turn struct {
	answered atomic.Bool // since the last step, the broker has acknowledged or refused an event
	spare    bool        // another relay has no shard

	since  time.Time // the last answer, or the first of the failures in a row, whichever is later
	failed time.Time // the last failure
}

// noteAnswers restarts the turn if the broker has answered. It does not wait for the end of a batch, which can take long.
func (s *session) noteAnswers() {
	if s.turn.answered.Swap(false) {
		s.turn.since = time.Now()
		s.sub.failedTurns.Store(0)
	}
}

// cannotSend notes that a send has failed or still hangs, and gives way if the turn is over.
func (s *session) cannotSend(began time.Time, err error) {
	// If this process has sent events before, the topic is at fault. Otherwise the cause can be its login or its cluster.
	if errors.Is(err, event.ErrTopicUnavailable) && s.sub.stats.acknowledged.Load() > 0 {
		return
	}
	s.noteAnswers()
	t := &s.turn
	if began.Sub(t.failed) > s.sub.outages.memory && began.After(t.since) {
		t.since = began
	}
	t.failed = time.Now()
	lasted := t.failed.Sub(t.since)
	if !t.spare || s.once || s.sub.toLog || s.phase == stopping || lasted < backoff.Doubled(int(s.sub.failedTurns.Load()), maxSilence, longestTurn) {
		return
	}
	s.sub.failedTurns.Add(1)
	s.sub.logger.Info("This relay cannot send, so it leaves its shard to another", watermill.LogFields{"tried_for": lasted.Round(time.Second).String()})
	s.stop(errGaveWay)
	s.keeper.expire(errGaveWay) // the publisher drops the events that it has not sent yet
}
