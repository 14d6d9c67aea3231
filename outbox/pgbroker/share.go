package pgbroker

import (
	"context"
	_ "embed"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/process/outage"
)

// These times are multiples of SubscriberConfig.SaveInterval.
const (
	// lookIntervals is the time between two comparisons with the other replicas.
	lookIntervals = 3
	// offerIntervals is how long a cursor is reserved for the replica that it was offered to.
	offerIntervals = 2
	// calmIntervals is how long a topic must have had no slow handler before it moves.
	calmIntervals = 3
	// trialIntervals is how long a replica must have sent heartbeats before it gets a topic.
	trialIntervals = 9
)

// lateHeartbeat is the age from which a heartbeat suggests that its process is dead.
const lateHeartbeat = 15 * time.Second

//go:embed sql/replicas.sql
var replicasSQL string

// offer is the cause that ends a reader in favour of another replica.
type offer struct{ process, name string }

func (o *offer) Error() string { return "the topic is offered to " + o.name }

// pair is a topic of a consumer.
type pair struct{ consumer, topic string }

// declared is a row of replicas.sql.
type declared struct {
	offer
	pair

	heartbeat time.Time
	age       time.Duration
	reads     bool
}

// share keeps the number of pairs that a process reads close to that of its replicas. A pair moves only to a replica that reads at
// least two fewer. So each move makes the shares more even, and the moves end.
//
// Correctness does not depend on it: an offer is a release that names who should take the cursor next.
type share struct {
	broker  *Broker
	process *roster.Process

	mu       sync.Mutex // held during a look
	looked   time.Time
	replicas map[string]*replica // by process
}

// replica is what a process remembers of another.
type replica struct {
	firstHeartbeat time.Time // by the database's clock

	offered   pair      // the last offer, until its result is known
	notBefore time.Time // no offer is made before this time
	refusing  time.Time // since when it has taken no offer
}

// shareOf returns the share that all subscriptions of a process have in common, or nil without a process. The caller holds mu.
func (b *Broker) shareOf(process *roster.Process) *share {
	if process == nil {
		return nil
	}
	for s := range b.subscriptions {
		if s.process == process {
			return s.share
		}
	}
	return &share{broker: b, process: process, replicas: map[string]*replica{}}
}

// run looks at the replicas until ctx ends. Every reader calls it, and together they look once in lookIntervals.
func (s *share) run(ctx context.Context, interval time.Duration) {
	for backoff.Sleep(ctx, interval) == nil {
		if !s.mu.TryLock() {
			continue
		}
		if time.Since(s.looked) >= lookIntervals*interval {
			s.looked = time.Now()
			if err := s.look(ctx); err != nil { // the saves report an outage
				s.broker.logger.Debug("The topics cannot be shared at the moment", watermill.LogFields{"error": err.Error()})
			}
		}
		s.mu.Unlock()
	}
}

func (s *share) look(ctx context.Context) error {
	readers := map[pair]*reader{}
	for _, sub := range s.broker.subscriptionsWhere(func(sub *logSubscription) bool { return sub.share == s }) {
		if r := sub.reader.Load(); r != nil {
			if r.ending.Load() {
				return nil // the counts are about to change
			}
			readers[pair{sub.config.Consumer, sub.topic}] = r
		}
	}
	if len(readers) < 2 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	rows, err := postgres.Collect(ctx, s.broker.db, func(d *declared) []any {
		return []any{&d.process, &d.name, &d.consumer, &d.topic, &d.heartbeat, &d.age, &d.reads}
	}, s.broker.statement(replicasSQL), lateHeartbeat.Milliseconds())
	if err == nil {
		s.remember(rows)
		s.even(readers, rows)
	}
	return err
}

// remember notes the replicas that have come and gone, and what became of the offers. A topic pauses for each offer that is not taken,
// so such a replica gets the next one later and later.
func (s *share) remember(rows []declared) {
	now, present := time.Now(), map[string]bool{}
	for _, d := range rows {
		present[d.process] = true
		if s.replicas[d.process] == nil {
			s.replicas[d.process] = &replica{firstHeartbeat: d.heartbeat}
		}
		r := s.replicas[d.process]
		if r.offered != d.pair || now.Before(r.notBefore) {
			continue
		}
		r.offered = pair{}
		if d.reads {
			r.refusing = time.Time{}
			continue
		}
		if r.refusing.IsZero() {
			r.refusing = now
		}
		r.notBefore = now.Add(outage.Pause(now.Sub(r.refusing)))
	}
	maps.DeleteFunc(s.replicas, func(process string, _ *replica) bool { return !present[process] })
}

// even offers pairs to the replicas with the fewest, until this process is no longer above its share.
func (s *share) even(readers map[pair]*reader, rows []declared) {
	own, counts, takers := s.process.ID(), map[string]int{}, map[pair][]declared{}
	var pairs []pair // that this process reads
	var latest time.Time
	for _, r := range readers {
		if r.began.After(latest) {
			latest = r.began
		}
	}
	for _, d := range rows {
		if d.reads {
			counts[d.process]++
		}
		switch r := readers[d.pair]; {
		case r == nil:
		case d.process == own:
			pairs = append(pairs, d.pair)
		case s.replicas[d.process].mayTake(d, latest, trialIntervals*r.sub.config.SaveInterval):
			takers[d.pair] = append(takers[d.pair], d)
		}
	}
	for _, p := range pairs {
		r := readers[p]
		if len(takers[p]) == 0 || r.sub.isSlow() {
			continue
		}
		to := slices.MinFunc(takers[p], func(a, b declared) int { return counts[a.process] - counts[b.process] })
		if counts[own]-counts[to.process] < 2 {
			continue
		}
		counts[own]--
		counts[to.process]++
		taker := s.replicas[to.process]
		taker.offered, taker.notBefore = p, time.Now().Add(letGoAfter+2*offerIntervals*r.sub.config.SaveInterval)
		r.sub.logger.Info("Another replica takes over the topic, so that the replicas share the work", watermill.LogFields{"replica": to.name})
		r.ending.Store(true)
		r.end(&to.offer)
	}
}

// mayTake requires heartbeats for the time trial, so a replica that keeps crashing gets nothing. The last must be younger than this
// process's latest reader, because the process may have that topic from that replica's death.
func (r *replica) mayTake(d declared, latestReader time.Time, trial time.Duration) bool {
	return d.heartbeat.Sub(r.firstHeartbeat) >= trial && d.age < time.Since(latestReader) && time.Now().After(r.notBefore)
}

// isSlow reports whether a hand-over would have to wait long for a handler or a call.
func (s *logSubscription) isSlow() bool {
	return time.Since(s.activity.LongUntil(s.topic)) < calmIntervals*s.config.SaveInterval || s.activity.Stats().Overdue > 0
}
