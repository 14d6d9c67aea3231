package engine

import "time"

// look schedules a search for due rows, at the given time at the latest.
func (e *Engine) look(at time.Time) {
	if e.DueAt.IsZero() || at.Before(e.DueAt) {
		e.DueAt = at
	}
}

// headSent unblocks a key after its head was sent.
func (e *Engine) headSent(i *Item) {
	if k := e.keys[i.orderKey()]; k != nil && i.Parked.Blocks && i.Parked.State == StateRetrying {
		if i.Parked.version != e.Version {
			e.Version = 0 // an operator may have skipped this head and the key may have another, so read it again
			return
		}
		k.head = false
		e.unblock(i.orderKey(), k)
	}
}

const releaseKeys = 64 // keys whose followers one statement reads

// PlanRelease returns keys whose followers may be read and sent, and reserves memory for them.
func (e *Engine) PlanRelease() (rows []KeyRow, limit Room) {
	if limit = e.loadRoom(); limit.Rows == 0 {
		return nil, limit
	}
	for key := range e.releases {
		delete(e.releases, key)
		k := e.keys[key]
		if k == nil || k.head || k.paused || k.elsewhere || k.unwritten > 0 || k.loading || k.shard.leaving || e.queue(key.Topic).isHeld() {
			continue // unblock is called again when the obstacle is gone
		}
		k.loading, k.again = true, false
		k.shard.inFlight++
		rows = append(rows, KeyRow{Shard: k.shard.Token.Shard, OrderKey: key, After: k.after})
		if len(rows) == min(releaseKeys, limit.Rows) {
			break
		}
	}
	if len(rows) > 0 {
		e.loading = limit
	}
	return rows, limit
}

// Released queues the followers that were read, in order. A key that is not in more has no further followers and becomes free. It
// returns how many events continue, including those that arrived during the read.
func (e *Engine) Released(rows []KeyRow, items []*Item, more map[OrderKey]bool, failed bool) int64 {
	before := e.seq
	e.loading = Room{}
	of := map[OrderKey][]*Item{}
	for _, i := range items {
		of[i.orderKey()] = append(of[i.orderKey()], i)
	}
	for _, row := range rows {
		k := e.keys[row.OrderKey]
		if k == nil || !k.loading {
			continue // its shard is lost
		}
		k.loading = false
		k.shard.inFlight--
		waiting := k.waiting
		k.waiting = nil
		if !failed && !k.again && !k.head && !k.paused && !k.shard.leaving {
			if more[row.OrderKey] {
				e.releases[row.OrderKey] = true
			} else {
				delete(e.keys, row.OrderKey)
			}
			for _, i := range of[row.OrderKey] {
				e.follow(k, i)
			}
		}
		for _, i := range waiting {
			e.seq++
			i.seq = e.seq // behind those that were read meanwhile
			e.place(i)
		}
		if k := e.keys[row.OrderKey]; k != nil {
			e.unblock(row.OrderKey, k)
		}
	}
	return int64(e.seq - before) //nolint:gosec // at most the events in memory
}

// follow queues a follower, unless its aggregate is paused or its topic is held.
func (e *Engine) follow(k *blockedKey, i *Item) {
	if i.AggregateType != "" && e.paused.Aggregates[Aggregate{i.AggregateType, i.AggregateID}] {
		e.keys[i.orderKey()] = k
		k.paused, k.aggregate = true, Aggregate{i.AggregateType, i.AggregateID}
	}
	q := e.queue(i.Destination())
	if q.isHeld() {
		e.keys[i.orderKey()] = k
		k.elsewhere = true // not to be read again until a topic is let go
	}
	if k.paused || k.elsewhere {
		return
	}
	k.after = i.Parked.Entry
	e.admitParked(k.shard, i)
	q.ready = append(q.ready, i)
}

// PlanDue reserves memory for reading due rows. It returns false if memory is full.
func (e *Engine) PlanDue() (limit Room, ok bool) {
	if limit = e.loadRoom(); limit.Rows == 0 {
		return limit, false
	}
	e.loading, e.DueAt = limit, time.Time{}
	return limit, true
}

// TakeDue queues parked events that are due. next is the time until more are due, or negative if none will be.
func (e *Engine) TakeDue(items []*Item, next time.Duration, now time.Time) {
	e.loading = Room{}
	for _, i := range items {
		s := e.Shards[i.Event.Shard]
		if s == nil || s.leaving || e.loaded[i.Place()] != nil {
			continue
		}
		e.admitParked(s, i)
		e.place(i)
	}
	if next >= 0 { // at most SweepInterval ahead, because the database's clock may jump
		e.look(now.Add(min(next, e.config.SweepInterval)))
	}
}

func (e *Engine) admitParked(s *Shard, i *Item) {
	e.admit(s, nil, i)
	e.loaded[i.Place()] = i
	i.Parked.version = e.Version
}

// DueIn says whether it is time to look for due rows.
func (e *Engine) DueIn(now time.Time) bool { return !e.DueAt.IsZero() && !now.Before(e.DueAt) }

// Memory lists parked rows that the relay has loaded already, so that a statement can skip them.
type Memory struct{ Shards, Positions []int64 }

func (m *Memory) add(i *Item) {
	m.Shards, m.Positions = append(m.Shards, int64(i.Event.Shard)), append(m.Positions, i.Position)
}

// DueInMemory lists the loaded rows that a search for due rows must skip.
func (e *Engine) DueInMemory() (m Memory) {
	for _, i := range e.loaded {
		if i.Parked.State != StateBlocked {
			m.add(i)
		}
	}
	return m
}

// FollowersInMemory lists the loaded rows that a read of these keys' followers must skip.
func (e *Engine) FollowersInMemory(of []KeyRow) (m Memory) {
	keys := map[OrderKey]int64{}
	for _, k := range of {
		keys[k.OrderKey] = k.After
	}
	for _, i := range e.loaded {
		if after, ok := keys[i.orderKey()]; ok && i.Parked.Entry > after {
			m.add(i)
		}
	}
	return m
}

// SkippedTopics returns the topics whose parked events the relay must not load now, even if they are due. Held topics are among them,
// because nothing is sent there. Events that are being retried can also fill the relay's memory, and leave no room for new events.
// So while they take over a quarter of it, their topics are skipped too.
func (e *Engine) SkippedTopics() []string {
	topics := make([]string, 0, len(e.held))
	for _, q := range e.held {
		topics = append(topics, q.topic)
	}
	if e.deferred = e.manyRetries(); e.deferred {
		for _, q := range e.order {
			if q.retries > 0 {
				topics = append(topics, q.topic)
			}
		}
	}
	return topics
}

func (e *Engine) manyRetries() bool {
	return e.retries.Rows > e.config.MaxUnsettled/4 || e.retries.Bytes > e.config.MaxUnsettledBytes/4
}

// countRetry counts a refused event that enters or leaves memory. It repeats a search that had to skip the event's topic.
func (e *Engine) countRetry(q *topicQueue, n int, bytes int64) {
	q.retries += n
	e.retries = Room{e.retries.Rows + n, e.retries.Bytes + bytes}
	if e.deferred && (q.retries == 0 || !e.manyRetries()) {
		e.look(time.Unix(0, 1))
	}
}
