package inbox

import (
	"sync/atomic"
	"time"

	"github.com/millrace-go/millrace/internal/process/guard"
	"github.com/millrace-go/millrace/internal/process/logkeys"
	"github.com/millrace-go/millrace/internal/process/outage"
)

// maxOutagePause is the longest pause between two queries during an outage.
const maxOutagePause = 8 * time.Second

var parkedUnreadable = outage.Lines{
	Begins: "Parked events cannot be read; trying again",
	Lasts:  "Parked events still cannot be read",
	Ends:   "Parked events can be read again",
}

// sharedOutage lets all subscriptions of a Subscriber log one outage together. It is over only when none of them fails any more.
type sharedOutage struct {
	failing atomic.Int32 // the number of subscriptions whose last claim has failed
	log     outage.Log
}

// readHealth knows whether a subscription can read its parked events, and slows its polls down while it cannot.
type readHealth struct {
	*setup
	shared *sharedOutage

	failing  bool          // the last read has failed
	interval time.Duration // the time between two polls
}

// note gets the result of a read. It logs an outage, and doubles the time between two polls while the outage lasts.
func (h *readHealth) note(err error) {
	h.setFailing(err != nil)
	if err != nil || h.shared.failing.Load() == 0 {
		h.shared.log.Note(h.logger, parkedUnreadable, err)
	}
	if !h.failing {
		h.interval = h.config.PollInterval
		return
	}
	doubled := min(2*h.interval, maxOutagePause)
	h.interval = max(doubled, h.config.PollInterval) // PollInterval may be above maxOutagePause
	if h.config.OnUnreadable != nil {
		guard.Hook(h.logger, "OnUnreadable", logkeys.Event{Consumer: h.config.Consumer, Topic: h.topic}, func() { h.config.OnUnreadable(err) })
	}
}

// setFailing keeps the shared count up to date. Call it with false when the subscription ends.
func (h *readHealth) setFailing(failing bool) {
	switch {
	case failing && !h.failing:
		h.shared.failing.Add(1)
	case !failing && h.failing:
		h.shared.failing.Add(-1)
	}
	h.failing = failing
}

// untilPoll returns the time until the next poll. Normally all subscriptions poll at the same moments, to share a query. During an
// outage, each waits for its own whole interval.
func (h *readHealth) untilPoll(polls *poller) time.Duration {
	if h.failing {
		return h.interval
	}
	return h.interval - time.Since(polls.lastPoll(h.interval))
}
