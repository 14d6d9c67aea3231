package outbox

import (
	"errors"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/outbox/internal/engine"
	"github.com/millrace-go/millrace/outbox/internal/tables"
)

// maxSilence is how long the publisher may leave a topic without an answer before the relay logs it.
const maxSilence = 15 * time.Second

// show updates the gauges in Stats.
func (x *session) show() {
	if !x.once {
		x.sub.stats.moved()
	}
	now := gauges{events: int64(x.engine.Rows), bytes: x.engine.Bytes, shards: int64(len(x.engine.Shards)), held: int64(x.engine.Held())}
	if x.engine.SendsFail() {
		now.failing = 1
	}
	now.unanswered = int64(x.watchSends())
	x.sub.stats.show(x.shown, now)
	x.shown = now
}

// watchSends returns the longest silence of the publisher, and logs when it passes maxSilence and when it ends. The relay keeps
// waiting, because a second call could overtake the first.
func (x *session) watchSends() time.Duration {
	topic, silence := x.engine.Unanswered(x.now)
	switch long := silence >= maxSilence; {
	case long && !x.silent && !x.engine.Failing(topic): // an outage has been logged already
		x.silent = true
		x.sub.logger.Error("The publisher does not answer; events wait until it does",
			fmt.Errorf("a send has been open for %s: check whether the broker blocks publishers", silence.Round(time.Second)),
			watermill.LogFields{"topic": topic})
	case !long && x.silent:
		x.silent = false
		x.sub.logger.Info("The publisher answers again", nil)
	}
	return silence
}

// report logs and counts the result of a batch. An outage is logged only when it begins and when it ends.
func (x *session) report(topic string, failing bool, failure error) {
	fields := watermill.LogFields{"topic": topic}
	switch {
	case failure == nil && failing && !x.engine.Failing(topic):
		x.sub.logger.Info("Events are being sent again", fields)
	case failure == nil:
		return
	case engine.IsRefusal(failure): // logged when the event is parked
	case errors.Is(failure, event.ErrTopicUnavailable):
		if x.engine.AnnounceHold(topic) {
			x.sub.logger.Error("A topic is held; trying again until it takes events", failure, fields)
		}
	case !failing:
		x.sub.logger.Error("Events could not be sent; trying again until they can", failure, fields)
	}
	if failure != nil {
		x.sub.stats.failed.Add(1)
		if x.once {
			x.err = errors.Join(x.err, fmt.Errorf("topic %s: %w", topic, failure))
		}
	}
}

// failed reports whether err is not nil, and counts it as a database error. An outage is logged only when it begins and when it
// ends.
func (x *session) failed(err error) bool {
	if err != nil {
		x.sub.stats.databaseErrors.Add(1)
	}
	switch {
	case err == nil:
		if x.sub.databaseDown.CompareAndSwap(true, false) {
			x.sub.logger.Info("The database answers again", nil)
		}
		return false
	case errors.Is(err, tables.ErrAnchor):
		x.stop(err)
	case x.sub.noteEmptied(err):
	case x.sub.databaseDown.CompareAndSwap(false, true):
		x.sub.logger.Error("The database does not answer; trying again until it does", err, nil)
	}
	return true
}
