package outbox

import (
	"context"
	"errors"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/outbox/internal/engine"
	"github.com/millrace-go/millrace/outbox/internal/wakeup"
)

const (
	// thoroughPause is the longest time for which a relay reads only the recent transactions.
	thoroughPause = time.Second

	// After a read with manyEvents, the next one would probably find too many among the recent transactions.
	manyEvents = 150

	// rereadLogPause is the time between two lines about a search of the history.
	rereadLogPause = 10 * time.Second
)

func (x *session) startRead() {
	r := &x.reads
	if !x.due(&r.chore) {
		return
	}
	if r.intake == intakeDrained || r.version != x.engine.Version { // the changes of operators must be applied before the next read
		if r.intake != intakeFull {
			x.wakeBy(x.now) // the read stays due
		}
		return
	}
	p, ok := x.engine.PlanRead()
	if !ok {
		r.intake = intakeFull
		x.listener.mute(false) // no read counts the free shards now
		// Without reads the session would miss the changes of operators, which may free memory.
		if !x.once && x.parking.ready(x.now) && !x.now.Before(r.controlAt) {
			r.controlAt = x.now.Add(max(x.sub.config.PollInterval, storePause))
			x.readControl()
		}
		return
	}
	r.intake, r.running, r.began = intakeOpen, true, x.now
	r.pace.begin()
	plan := x.reader.PlanRecent
	if !x.now.Before(r.thoroughAt) {
		plan, r.thoroughAt = x.reader.Plan, x.now.Add(thoroughPause)
	}
	read := plan(p)
	x.async(func(ctx context.Context) func() {
		res, err := read(ctx)
		return func() {
			r.running = false
			if x.readFailed(err) {
				r.backOff(&x.sub.config)
				if x.once {
					x.stop(err)
				}
				return
			}
			r.failures = 0
			if x.phase != stopping {
				x.takeRead(p, res)
			}
		}
	})
}

// takeRead gives the events of a read to the engine, and sets the time of the next read.
func (x *session) takeRead(p engine.ReadPlan, res engine.ReadResult) {
	r, now := &x.reads, time.Now()
	x.sub.timers.Notice(res.LastTimer)
	if res.FreeShards > r.freeShards {
		wakeup.Nudge(x.sub.freed) // a muted listener misses their announcement
	}
	r.freeShards = res.FreeShards
	r.controlAt = now.Add(max(x.sub.config.PollInterval, storePause))
	if r.version = res.Version; r.version != x.engine.Version {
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
	found := len(res.Items)
	if found >= manyEvents {
		r.thoroughAt = now
	}
	more := x.engine.Take(p, res)
	x.logRereading(now)
	if more {
		r.at, r.pace.behind = time.Time{}, r.pace.behind+found
		return
	}
	r.at = now.Add(r.pace.after(found, now, x.sub.config.PollInterval))
	x.listener.mute(r.pace.gathering)
	if x.once {
		r.intake = intakeDrained
	}
}

// logRereading tells the operator why new events wait, while the relay passes a long history.
func (x *session) logRereading(now time.Time) {
	r := &x.reads
	at, to := x.engine.Rereading()
	switch {
	case to-at > engine.ResumeWindow && now.Sub(r.rereadLogged) >= rereadLogPause:
		r.rereadLogged = now
		x.sub.logger.Info("Searching earlier events for unsent ones: new events wait", watermill.LogFields{"position": at, "until_position": to})
	case to == 0 && !r.rereadLogged.IsZero():
		r.rereadLogged = time.Time{}
		x.sub.logger.Info("The search of earlier events has ended", nil)
	}
}

// startBatches sends the batches that are ready.
func (x *session) startBatches() {
	for range stepBatches {
		b := x.engine.NextBatch(x.now)
		if b == nil {
			return
		}
		x.logGuard(b)
		x.send(b)
	}
	x.wakeBy(x.now) // more may be ready
}

func (x *session) startSettle() {
	if len(x.engine.Acked) == 0 || !x.due(&x.settling) {
		x.release()
		return
	}
	if x.engine.Acked[0].Parked != nil && x.parking.running {
		return // only one statement on parked rows may run at a time
	}
	if at := x.settled.Add(receiptPause); x.now.Before(at) && x.reads.pace.gathersReceipts(x.now) && x.engine.ReceiptsCanWait() {
		x.wakeBy(at)
		x.release()
		return
	}
	items := x.engine.PlanSettle(settleLimit)
	x.settling.running, x.settled = true, x.now
	x.parking.running = x.parking.running || items[0].Parked != nil
	x.async(func(ctx context.Context) func() {
		mine, err := x.settler.Receipts(ctx, items)
		return func() {
			x.settling.running = false
			if items[0].Parked != nil {
				x.parking.running = false
			}
			if x.receiptsFailed(err) {
				x.engine.Unsettle(items)
				x.settling.at = time.Now().Add(x.sub.config.MinBackoff)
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
	x.sub.logger.Info(what, watermill.LogFields{"shards": shardNumbers(lost), "events": events})
	x.sub.stats.fenced.Add(int64(events))
}

// release gives back the leaving shards that have nothing in flight.
func (x *session) release() {
	if x.storing.running || x.settling.running {
		return
	}
	of := x.engine.GiveBack()
	if len(of) == 0 {
		return
	}
	x.storing.running = true
	announces := x.phase != stopping // finish announces the shards when this relay has stopped claiming
	x.async(func(ctx context.Context) func() {
		err := x.settler.Release(ctx, of)
		if err == nil && announces {
			if err := x.announce(ctx); err != nil {
				x.post(func() { x.failed(err) })
			}
		}
		return func() {
			x.storing.running = false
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

func (x *session) startStore() {
	if x.engine.StoreNow() {
		x.storing.at = x.now
	}
	if !x.storing.ready(x.now) { // a frontier can wait for the next step
		return
	}
	x.storing.at = x.now.Add(storePause)
	p, ok := x.engine.BeginStore(x.now)
	if !ok {
		return
	}
	x.storing.running = true
	x.async(func(ctx context.Context) func() {
		err := x.lanes.Write(ctx, p.Save, p.Drop)
		lanesWritten := err == nil
		if lanesWritten {
			err = x.settler.Store(ctx, p.Frontiers)
		}
		return func() {
			x.storing.running = false
			x.engine.EndStore(p, lanesWritten, err == nil)
			x.failed(err)
		}
	})
}

func (x *session) startSweep() {
	if x.once || !x.due(&x.sweeping) {
		return
	}
	of, limit := x.engine.PlanSweep()
	if len(of) == 0 {
		return
	}
	x.sweeping.at = x.now.Add(x.sub.config.SweepInterval)
	full := x.fullSweep
	x.sweeping.running, x.fullSweep = true, false
	x.async(func(ctx context.Context) func() {
		items, err := x.sweeper.Sweep(ctx, of, full, limit)
		return func() {
			x.sweeping.running = false
			found := x.engine.TakeSwept(items)
			if x.readFailed(err) || x.phase == stopping {
				x.fullSweep = x.fullSweep || full
				return
			}
			x.sub.stats.sweeps.Add(1)
			if len(items) > 0 {
				x.sweeper.Again(items)
			}
			if len(found) > 0 {
				x.sweeping.at = time.Now().Add(storePause)
				x.sub.stats.swept.Add(int64(len(found)))
				x.sub.logger.Error("The relay had read past unsent events; sending them now, possibly out of order",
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
