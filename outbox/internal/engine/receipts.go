package engine

import "slices"

// gatheredReceipts is the number of receipts that are always worth a statement of their own.
const gatheredReceipts = 1000

// ReceiptsCanWait reports whether the relay may delay the receipts of the acknowledged events, to write more of them in one statement.
// It may not if other work waits for those receipts.
func (e *Engine) ReceiptsCanWait() bool {
	limitedRun := e.limit >= 0
	if limitedRun || len(e.discards) > 0 || len(e.Acked) >= gatheredReceipts {
		return false
	}
	// An event stays in memory until its receipt is written, and the next read needs room.
	if e.Rows > e.config.MaxUnsettled/4 || e.Bytes > e.config.MaxUnsettledBytes/4 {
		return false
	}
	return !slices.ContainsFunc(e.Acked, receiptIsUrgent)
}

// receiptIsUrgent reports whether the receipt of an acknowledged event must be written without delay.
func receiptIsUrgent(i *Item) bool {
	s := i.Shard
	return i.Parked != nil || // the event may block its key
		i.Doubtful || // an earlier write has failed, or its answer was lost
		s.leaving || // the shard is being given back
		s.guard != nil || // the guard counts settled events
		s.laneOf(i.Topic) != s.Main // the topic's own lane has to catch up
}

// PlanSettle takes the next acknowledged events, at most n, whose receipts the caller then writes in one statement. Either all of these
// events have a parked row, or none has. Report the result with Settled or Unsettle.
func (e *Engine) PlanSettle(n int) []*Item {
	n = min(n, len(e.Acked))
	for k := range n {
		if (e.Acked[k].Parked != nil) != (e.Acked[0].Parked != nil) {
			n = k
			break
		}
	}
	e.settling = takeFirst(&e.Acked, n)
	return e.settling
}

// Settled records that the statement for the receipts of items has succeeded. mine has the shards that this relay still owned at
// that time, and only their receipts were written. Settled forgets the other shards of the items, and returns them as lost.
func (e *Engine) Settled(items []*Item, mine map[int16]bool) (lost []*Shard) {
	e.settling = nil
	for _, i := range items {
		s := i.Shard
		s.inFlight--
		switch {
		case s.gone: // the loss of the shard is known already
			e.uncount(i)
		case !mine[s.Token.Shard]:
			lost = append(lost, s)
			e.uncount(i)
			e.Lose(s)
		default:
			e.forget(i)
			e.passedGuard(s)
			if i.Parked != nil {
				e.headSent(i)
			}
		}
	}
	e.passMarks()
	return lost
}

// Unsettle puts items back at the front of Acked, after the write of their receipts has failed or its answer was lost. It drops the
// items of lost shards.
func (e *Engine) Unsettle(items []*Item) {
	e.settling = nil
	for _, i := range items {
		i.Doubtful = true
		if i.Shard.gone {
			e.uncount(i)
		}
	}
	again := slices.DeleteFunc(items, func(i *Item) bool { return i.Shard.gone })
	e.Acked = slices.Concat(again, e.Acked)
}
