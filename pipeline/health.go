package pipeline

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/millrace-go/millrace/internal/consumer/activity"
	"github.com/millrace-go/millrace/internal/consumer/pause"
	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/router"
)

const (
	// healthTimeout limits the questions that Health asks PostgreSQL and the broker.
	healthTimeout = 2 * time.Second

	// maxStandstill is how long a partition may have records waiting at one offset, and how long a send may be open.
	maxStandstill = activity.MaxStandstill
)

// ErrHandlerHangs is the only error of Health that a restart solves. See router.ErrHandlerHangs.
var ErrHandlerHangs = router.ErrHandlerHangs

// Health returns nil while events flow, and otherwise an error that names each problem:
//   - The pipeline is not running, or a handler of Subscriber is not.
//   - PostgreSQL does not answer, the pool has been full for 30 s, or Millrace's tables were emptied.
//   - The events of this process have stopped because a migration or a privilege is missing. Other missing privileges are only logged.
//   - The outbox's sequence returns numbers that were used before, so unsent events count as sent.
//   - The consumers read a topic from another broker, but its events are sent with PostgreSQL as the broker.
//   - The relay has no lease, its statements or sends fail, or a topic takes no events, such as a missing dead-letter topic.
//   - A Transport's Ping fails, or one of its subscriptions is down. A Transport has no partitions or groups that Health could check.
//   - A send of the relay has had no answer for 15 s.
//   - A consumer cannot read, or one of its partitions has had records waiting at the same offset for 15 s. A paused consumer is
//     healthy. A handler's time within its limit does not count, and neither does a wait for a rate limit or circuit breaker. These
//     times do count if the partition's event keeps failing without being parked.
//   - Middleware holds a message that has lost its router's context.
//   - A handler still runs 15 s after its time limit: ErrHandlerHangs.
//   - A consumer's parked events have been due for 15 s, and it has not worked on any of them in that time.
//   - A consumer has waited 15 s to join its group. A member without partitions and a wait for a missing topic are healthy.
//   - A consumer has been reading lost events again for 15 s, or has stood for 15 s at an offset that another database committed.
//
// Call Health at least every 10 s. It finds a partition that makes no progress only if it can compare with earlier calls. Health returns
// within 3 s and is safe for concurrent use. In a liveness probe, fail only on ErrHandlerHangs, because a restart solves no other
// problem.
func (p *Pipeline) Health(ctx context.Context) error {
	if !p.Router().IsRunning() {
		return prefixed(p.router.Health(ctx))
	}
	consumers := p.subscribers()
	ctx, cancel := context.WithTimeout(ctx, healthTimeout)
	defer cancel()
	errs := make([]error, len(consumers))
	var asking sync.WaitGroup
	for n, name := range slices.Sorted(maps.Keys(consumers)) {
		asking.Go(func() {
			var waiting error
			stats, err := consumers[name].Stats(transport.WithJoinReport(ctx, func(w transport.JoinWait) {
				if w.Lasted >= transport.JoinLimit {
					waiting = fmt.Errorf("it has waited %s to join its group: %w", w.Lasted.Round(time.Second), w.Cause)
				}
			}))
			if pause.Of(p.db, p.config.Schema).Has(name) {
				stats = nil // its partitions stand on purpose
			}
			if err == nil {
				err = p.standstills.check(name, stats, time.Now())
			}
			if err = errors.Join(waiting, err); err != nil {
				errs[n] = fmt.Errorf("consumer %s: %w", name, err)
			}
		})
	}
	var ofBroker error
	asking.Go(func() { ofBroker = p.broker.ping(ctx) })
	shared := p.router.Health(ctx)
	asking.Wait()
	if isClosed(shared) {
		return prefixed(shared)
	}
	if open := p.RelayStats().Unanswered; open >= maxStandstill {
		errs = append(errs, fmt.Errorf("a send of the relay has had no answer for %s", open.Round(time.Second)))
	}
	if err := errors.Join(errors.Unwrap(shared), ofBroker, errors.Join(errs...)); err != nil {
		return fmt.Errorf("pipeline: %w", err)
	}
	return nil
}

// standstills remembers since when records have waited at each offset. The age of a record cannot tell, because a consumer that
// catches up handles old records too.
type standstills struct {
	wholeTopics bool // the broker has no partitions

	mu    sync.Mutex
	since map[string]map[offset]time.Time // by consumer
}

// rereading stands for all offsets that are read again.
const rereading = -1

type offset struct {
	topic     string
	partition int32
	handled   int64
}

func (s *standstills) check(consumer string, stats []kafka.PartitionStats, now time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	var errs []error
	waiting := map[offset]time.Time{}
	for _, p := range stats {
		if left := p.Start + p.Reread - p.Handled; p.Reread > 0 && left > 0 {
			at := offset{p.Topic, p.Partition, rereading}
			waiting[at] = cmp.Or(s.since[consumer][at], now)
			if now.Sub(waiting[at]) >= maxStandstill {
				errs = append(errs, fmt.Errorf("partition %d of %s is read again after a restore of the database: %d offsets are left", p.Partition, p.Topic, left))
			}
		}
		foreign, why := p.Foreign && p.Handled == p.Start, ""
		if foreign {
			why = ", and a consumer of another database committed that offset, or this database was dropped and created again"
		} else if p.Lag <= p.BehindTransaction {
			continue
		}
		at := offset{p.Topic, p.Partition, p.Handled}
		waiting[at] = cmp.Or(s.since[consumer][at], now)
		if lasted := now.Sub(waiting[at]); min(lasted, now.Sub(p.BusyUntil)) >= maxStandstill {
			errs = append(errs, fmt.Errorf("%s for %s%s", s.describe(p), lasted.Round(time.Second), why))
		}
	}
	if s.since == nil {
		s.since = map[string]map[offset]time.Time{}
	}
	s.since[consumer] = waiting
	return errors.Join(errs...)
}

func (s *standstills) describe(p kafka.PartitionStats) string {
	if s.wholeTopics {
		return fmt.Sprintf("topic %s has stood at the same event", p.Topic)
	}
	return fmt.Sprintf("partition %d of %s has stood at offset %d", p.Partition, p.Topic, p.Handled)
}
