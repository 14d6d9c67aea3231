package keyqueue

// This file only writes a diagnosis to the log. A partition is full when it has so many records in memory that fetching pauses. If most
// of them belong to one key, idle workers cannot get the records of other keys. The log then names the key, and says what to change.

import (
	"errors"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/process/logkeys"
	"github.com/millrace-go/millrace/internal/process/outage"
	"github.com/millrace-go/millrace/internal/transport"
)

// crowdedAfter is how long a partition must stay full before a key is blamed. If the key's handler is fast, the partition has room
// again before this time is over.
const crowdedAfter = 10 * time.Second

var (
	keyFills = outage.Lines{
		Begins: "One key fills the subscriber's memory, so later events of other keys wait",
		Lasts:  "One key still fills the subscriber's memory",
	}
	errCrowded = errors.New("if its handler keeps failing, lower the retries or HandlerTimeout, so that the key is parked; " +
		"otherwise raise MaxInFlight, handle its events in slices, or give them several keys")

	keyIsSlow = outage.Lines{
		Begins: "One slow key is too far behind the others, so later events of all keys wait",
		Lasts:  "One slow key is still too far behind the others",
	}
	errSlow = errors.New("lower the retries or HandlerTimeout, so that the key is parked")
)

// crowding watches a full partition. The partition's mutex guards the fields.
type crowding struct {
	timer *time.Timer // nil unless the partition is full
	// log spaces out repeated lines. It is not reset when the partition has room again, so the same key is logged ever more rarely.
	log outage.Log
	key queueKey // the key that was logged last; another key resets the field log
}

// watchCrowding starts the watch if the partition is full, and otherwise ends it. The caller holds the mutex.
func (p *Partition) watchCrowding() {
	switch q := &p.crowding; {
	case p.full && q.timer == nil:
		q.timer = time.AfterFunc(crowdedAfter, p.reportCrowding)
	case !p.full && q.timer != nil:
		q.timer.Stop()
		q.timer = nil
	}
}

// reportCrowding logs a key that has more than half of the unhandled records. It logs only if there are fewer keys in memory than
// workers, so that some workers are idle.
func (p *Partition) reportCrowding() {
	p.mu.Lock()
	defer p.mu.Unlock()
	q, config := &p.crowding, p.workers.config
	if q.timer == nil || p.stopped {
		return
	}
	q.timer.Reset(crowdedAfter)
	if len(p.queues) >= config.Parallelism || config.WholePartitions {
		return
	}
	for key, queue := range p.queues {
		if key.keyless > 0 || 2*len(queue.records) <= p.open {
			continue
		}
		if key != q.key {
			q.key, q.log = key, outage.Log{}
		}
		fields := watermill.LogFields{"key": logkeys.Printable(key.key), "events_in_memory": len(queue.records)}
		if p.number != transport.Nowhere {
			fields["partition"] = p.number
		}
		if len(p.prefix) >= maxUncommitted && p.open < p.limit()/2 {
			q.log.Failed(config.Logger, keyIsSlow, errSlow, fields)
		} else {
			q.log.Failed(config.Logger, keyFills, errCrowded, fields)
		}
	}
}
