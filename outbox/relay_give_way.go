package outbox

// A relay cannot tell its own broken network from an outage of the broker. So if it can send nothing while another relay has no shard,
// it ends its session, and the idle relay gets the shard. The failing relay then registers again, and ranks last.
// If the broker is down for all, the relays try one after the other. A relay's time to try is its turn.

import (
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/outbox/internal/tables"
)

// longestTurn limits how long a relay tries before it gives way. Its first turn lasts maxSilence. Each further turn without an answer
// lasts twice as long, so that a long outage fills no log.
const longestTurn = 2 * time.Minute

// forgetTurns is the age of a session from which the turns of earlier sessions belong to another outage.
const forgetTurns = 10 * time.Minute

var errGaveWay = errors.New("the relay has given its shard to another")

// turn tracks for how long a session has been unable to send.
type turn struct {
	answered atomic.Bool // since the last step, the broker has acknowledged or refused an event

	spare      string    // the last result of spareFor
	spareSince time.Time // when that result last changed

	since  time.Time // the last answer, or the first of the failures in a row, whichever is later
	failed time.Time // the last failure
}

// spareFor returns the id of the idle relay that would get this relay's shard, or "" if there is none. It also returns "" if the idle
// relay has another Kafka cluster, because an outage must not send the events elsewhere.
func spareFor(c tables.Census, relayID string) string {
	live := c.Live()
	if len(live) <= c.Shards {
		return ""
	}
	spare := live[c.Shards]
	if slices.ContainsFunc(live, func(r tables.RelayEntry) bool { return r.ID == relayID && otherCluster(r.ClusterID, spare) }) {
		return ""
	}
	return spare.ID
}

// otherCluster reports whether both clusters are known, and differ. A relay with another cluster registers while its brokers do not answer.
func otherCluster(own string, r tables.RelayEntry) bool {
	return own != "" && r.ClusterID != "" && r.ClusterID != own
}

// noteSpare records a result of spareFor.
func (t *turn) noteSpare(id string) {
	if id != t.spare {
		t.spare, t.spareSince = id, time.Now()
	}
}

// knowsSpare reports whether an idle relay has been there long enough for both relays to store and compare their clusters. That takes
// two renewals of the lease, and one question to brokers that may not answer.
func (s *session) knowsSpare() bool {
	return s.turn.spare != "" && time.Since(s.turn.spareSince) >= s.sub.config.Lease+finalBound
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
	if t.since.Sub(s.began) > forgetTurns {
		s.sub.failedTurns.Store(0)
	}
	t.failed = time.Now()
	lasted := t.failed.Sub(t.since)
	if !s.knowsSpare() || s.once || s.sub.toLog || s.phase == stopping || lasted < backoff.Doubled(int(s.sub.failedTurns.Load()), maxSilence, longestTurn) {
		return
	}
	s.sub.failedTurns.Add(1)
	s.sub.logger.Info("This relay cannot send, so it leaves its shard to another", watermill.LogFields{"tried_for": lasted.Round(time.Second).String()})
	s.stop(errGaveWay)
	s.keeper.expire(errGaveWay) // the publisher drops the events that it has not sent yet
}
