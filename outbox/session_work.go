package outbox

import (
	"context"
	"errors"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/backoff"
	"github.com/millrace-go/millrace/outbox/internal/engine"
)

func (x *session) startRead(now time.Time) {
	if x.reading || now.Before(x.pollAt) || x.once && !x.more || x.version != x.engine.Version {
		return // the changes of operators must be applied before the next read
	}
	p, ok := x.engine.PlanRead()
	if x.full = !ok; x.full {
		// Without reads the session would miss the changes of operators, which may free memory.
		if !x.once && !x.parking && !now.Before(x.parkAt) && !now.Before(x.controlAt) {
			x.controlAt = now.Add(max(x.sub.config.PollInterval, storePause))
			x.readControl()
		}
		return
	}
	x.reading, x.readAt = true, now
	read := x.reader.Plan(p)
	x.async(func(ctx context.Context) func() {
		res, err := read(ctx)
		return func() {
			x.reading = false
			if x.readFailed(err) {
				x.pollAt = time.Now().Add(backoff.Jittered(x.failures, x.sub.config.MinBackoff, x.sub.config.MaxBackoff))
				x.failures++
				if x.once {
					x.stop(err)
				}
				return
			}
			x.failures = 0
			if x.stopping {
				return
			}
			x.sub.timers.Notice(res.LastTimer)
			x.controlAt = time.Now().Add(max(x.sub.config.PollInterval, storePause))
			if x.version = res.Version; x.version != x.engine.Version {
				return // read again after the changes of operators are applied
			}
			if lost, late := x.engine.TakenOver(p, res); len(lost) > 0 {
				x.fenced(lost, "Another relay has taken the shards over", late)
			}
			for _, i := range res.Items {
				if i.Late {
					x.sub.stats.late.Add(1)
				}
			}
			x.more = x.engine.Take(p, res)
			if len(res.Items) > 0 {
				x.pollPause = tightPoll
			}
			x.pollAt = time.Time{}
			if !x.more {
				x.pollAt = time.Now().Add(x.pollPause)
				x.pollPause = min(x.pollPause*2, x.sub.config.PollInterval)
			}
		}
	})
}

// startBatches sends the batches that are ready, and reports whether more may be.
func (x *session) startBatches(now time.Time) (more bool) {
	for range stepBatches {
		b := x.engine.NextBatch(now)
		if b == nil {
			return false
		}
		x.send(b)
	}
	return true
}

func (x *session) startSettle(now time.Time) {
	if x.settling || now.Before(x.settleAt) || len(x.engine.Acked) == 0 {
		x.release()
		return
	}
	if x.engine.Acked[0].Parked != nil && x.parking {
		return // only one statement on parked rows may run at a time
	}
	items := x.engine.PlanSettle(settleLimit)
	x.settling = true
	x.parking = x.parking || items[0].Parked != nil
	x.async(func(ctx context.Context) func() {
		mine, err := x.settler.Receipts(ctx, items)
		return func() {
			x.settling = false
			if items[0].Parked != nil {
				x.parking = false
			}
			if x.receiptsFailed(err) {
				x.engine.Unsettle(items)
				x.settleAt = time.Now().Add(x.sub.config.MinBackoff)
				return
			}
			held := 0
			for _, i := range items {
				if mine[i.Event.Shard] {
					held++
				}
			}
			x.sent += held
			x.sub.stats.sent.Add(int64(held))
			if lost := x.engine.Settled(items, mine); len(lost) > 0 {
				x.fenced(lost, "Receipts refused: another relay has taken the shards over", len(items)-held)
			}
			x.release()
		}
	})
}

// fenced counts and logs events that this relay may not settle because it has lost their shards.
func (x *session) fenced(lost []*engine.Shard, what string, events int) {
	x.sub.stats.fenced.Add(int64(events))
	x.sub.logger.Info(what, watermill.LogFields{"shards": shardNumbers(lost), "events": events})
}

// release gives back the leaving shards that have nothing in flight.
func (x *session) release() {
	if x.storing || x.settling {
		return
	}
	of := x.engine.GiveBack()
	if len(of) == 0 {
		return
	}
	x.storing = true
	stopping := x.stopping // finish announces the shards when this relay has stopped claiming
	x.async(func(ctx context.Context) func() {
		err := x.settler.Release(ctx, of)
		if err == nil && !stopping {
			if err := x.announce(ctx); err != nil {
				x.post(func() { x.failed(err) })
			}
		}
		return func() {
			x.storing = false
			if x.failed(err) {
				x.stop(err) // otherwise the relay would keep shards that it does not read
			}
		}
	})
}

// announce tells the listening relays that shards are free. The others find out with their next renewal.
func (x *session) announce(ctx context.Context) error {
	return x.register.Announce(ctx, wakeUpChannel(x.sub.config.Schema), shardsFreed)
}

func (x *session) startStore(now time.Time) {
	if x.storing || now.Before(x.storeAt) {
		return
	}
	x.storeAt = now.Add(storePause)
	p, ok := x.engine.BeginStore(now)
	if !ok {
		return
	}
	x.storing = true
	x.async(func(ctx context.Context) func() {
		err := x.lanes.Write(ctx, p.Save, p.Drop)
		lanesWritten := err == nil
		if lanesWritten {
			err = x.settler.Store(ctx, p.Frontiers)
		}
		return func() {
			x.storing = false
			x.engine.EndStore(p, lanesWritten, err == nil)
			x.failed(err)
		}
	})
}

func (x *session) startSweep(now time.Time) {
	if x.sweeping || x.once || now.Before(x.sweepAt) {
		return
	}
	of, limit := x.engine.PlanSweep()
	if len(of) == 0 {
		return
	}
	x.sweepAt = now.Add(x.sub.config.SweepInterval)
	full := x.fullSweep
	x.sweeping, x.fullSweep = true, false
	x.async(func(ctx context.Context) func() {
		items, err := x.sweeper.Sweep(ctx, of, full, limit)
		return func() {
			x.sweeping = false
			found := x.engine.TakeSwept(items)
			if x.readFailed(err) || x.stopping {
				x.fullSweep = x.fullSweep || full
				return
			}
			x.sub.stats.sweeps.Add(1)
			if len(items) > 0 {
				x.sweeper.Again(items)
			}
			if len(found) > 0 {
				x.sweepAt = time.Now().Add(storePause)
				x.sub.stats.swept.Add(int64(len(found)))
				x.sub.logger.Error("Events below the frontier had not been sent; sending them now",
					errors.New("the reader overlooked events: their transaction ids or positions are not this cluster's"),
					found[0].LogFields().Add(watermill.LogFields{"events": len(found), "first_event_id": found[0].EventID}))
			}
		}
	})
}

func shardNumbers(shards []*engine.Shard) []int16 {
	numbers := make([]int16, len(shards))
	for n, s := range shards {
		numbers[n] = s.Token.Shard
	}
	return numbers
}

// startParking starts the next statement on parked rows, if one is needed.
func (x *session) startParking(now time.Time) {
	if x.parking || now.Before(x.parkAt) {
		return
	}
	switch rows := x.engine.PlanPark(engine.ParkLimit); {
	case len(rows) > 0:
		x.park(rows)
	case x.version != x.engine.Version:
		x.readControl()
	default:
		if plan := x.engine.PlanDiscard(); len(plan) > 0 {
			x.discard(plan)
		} else if shards := x.engine.PlanRevive(now); len(shards) > 0 {
			x.revive(shards)
		} else if of, limit := x.engine.PlanRelease(); len(of) > 0 {
			x.readFollowers(of, limit)
		} else if x.engine.DueIn(now) {
			if limit, ok := x.engine.PlanDue(); ok {
				x.readDue(limit)
			}
		}
	}
}

// parkWork runs f, a statement on parked rows, in another goroutine. The loop then calls the function that f returned, or undo if
// f failed.
func (x *session) parkWork(undo func(), f func(ctx context.Context) (func(), error)) {
	x.parking = true
	x.async(func(ctx context.Context) func() {
		done, err := f(ctx)
		return func() {
			x.parking = false
			if !x.statementEnded(err, err != nil) { // some of these only read
				x.parkFailures = 0
				done()
				return
			}
			x.parkAt = time.Now().Add(backoff.Jittered(x.parkFailures, x.sub.config.MinBackoff, x.sub.config.MaxBackoff))
			x.parkFailures++
			undo()
			if x.once {
				x.stop(err)
			}
		}
	})
}

func (x *session) park(rows []engine.ParkedAs) {
	x.parkWork(func() { x.engine.Unpark(rows) }, func(ctx context.Context) (func(), error) {
		mine, err := x.parker.Write(ctx, rows)
		var first map[engine.Place]string
		var firstErr error
		if err == nil {
			first, firstErr = x.parker.FirstErrors(ctx, rows)
		}
		return func() {
			x.readFailed(firstErr) // only the log needs the first errors
			for _, r := range rows {
				if mine[r.Event.Shard] {
					x.count(r, first[r.Place()])
				}
			}
			if lost := x.engine.ParkedRows(rows, mine, time.Now()); len(lost) > 0 {
				x.fenced(lost, "Parking refused: another relay has taken the shards over", len(rows))
			}
		}, err
	})
}

func (x *session) discard(plan []*engine.Discard) {
	x.parkWork(func() {}, func(ctx context.Context) (func(), error) {
		mine, err := x.parker.Discard(ctx, plan)
		return func() {
			if lost := x.engine.Discarded(plan, mine); len(lost) > 0 {
				x.fenced(lost, "Discarding refused: another relay has taken the shards over", len(plan))
			}
		}, err
	})
}

// count counts and logs a parked row that was written. first is the event's first error, if it was parked before.
func (x *session) count(r engine.ParkedAs, first string) {
	fields := r.LogFields()
	fields["stage"], fields["error_class"], fields["attempts"] = r.Failure.Stage, r.Failure.Class, r.Attempts
	if fields["first_error"] = first; first == "" {
		fields["first_error"] = r.Failure.Text
	}
	switch r.State {
	case engine.StateQuarantined:
		x.sub.stats.quarantined.Add(1)
		advice := "a person has to repair, skip or discard it"
		if r.Failure.Class == engine.ClassCrash && r.Attempts <= engine.MaxRevivals {
			advice = "it is tried again after a pause, unless a person has skipped or edited it"
		}
		x.sub.logger.Error("An event is quarantined: "+advice, textError(r.Failure.Text), fields)
	case engine.StateRetrying:
		x.sub.stats.parked.Add(1)
		fields["retry_in"] = r.Delay.Round(time.Millisecond).String()
		x.sub.logger.Error("An event was refused and is parked", textError(r.Failure.Text), fields)
	case engine.StateBlocked:
		x.sub.stats.blocked.Add(1)
	case engine.StateScheduled:
		x.sub.stats.scheduled.Add(1)
	}
}

type textError string

func (e textError) Error() string { return string(e) }

func (x *session) readControl() {
	shards, claims := x.shardNumbers(), x.claims
	x.parkWork(func() {}, func(ctx context.Context) (func(), error) {
		c, err := x.parker.ReadControl(ctx, x.sub.config.Schema, shards)
		return func() {
			if claims != x.claims {
				return // the keys of the new shards are missing: read again
			}
			if x.version = c.Version; x.version != x.engine.Version {
				x.engine.Obey(c, time.Now())
				x.pollAt = time.Time{}
			}
		}, err
	})
}

func (x *session) readFollowers(of []engine.KeyRow, limit engine.Room) {
	loaded := x.engine.FollowersInMemory(of)
	x.parkWork(func() { x.engine.Released(of, nil, nil, true) }, func(ctx context.Context) (func(), error) {
		items, more, err := x.parker.ReadFollowers(ctx, of, limit.Rows/len(of), limit.Bytes, loaded)
		return func() {
			x.sub.stats.released.Add(x.engine.Released(of, items, more, false))
		}, err
	})
}

func (x *session) readDue(limit engine.Room) {
	age := time.Duration(0)
	if x.once { // take only events that were due at the start, so that none is tried twice
		age = time.Since(x.began)
	}
	shards, held, loaded := x.shardNumbers(), x.engine.SkippedTopics(), x.engine.DueInMemory()
	x.parkWork(func() { x.engine.TakeDue(nil, 0, time.Now()) }, func(ctx context.Context) (func(), error) {
		items, next, err := x.parker.ReadDue(ctx, shards, held, limit, loaded, age)
		return func() {
			if x.once && next > 0 {
				next = -1
			}
			x.engine.TakeDue(items, next, time.Now())
		}, err
	})
}

func (x *session) shardNumbers() []int64 {
	var numbers []int64
	for _, s := range x.engine.Owned() {
		numbers = append(numbers, int64(s.Token.Shard))
	}
	return numbers
}
