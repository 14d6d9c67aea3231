package keyqueue

// This file limits how many fetched records a partition keeps in memory. Fetching pauses when the partition reaches one of its limits,
// and resumes when it is down to half of each. The file also keeps one partition from filling the workers' list of ready queues.

import "time"

// maxUncommitted limits the records whose offsets cannot be committed yet: the first unhandled record of a partition and all later ones,
// handled or not. Fetching pauses at this number. The limit bounds how many records are delivered again after a crash.
const maxUncommitted = 10_000

// paceTime is the shortest time over which the handlers' pace is measured. Workers often finish together, so a shorter time misleads.
const paceTime = 100 * time.Millisecond

// stock raises the limit of a fast partition above MaxInFlight. After fetching resumes, new records need up to ResumeDelay to arrive.
// Without a larger stock of records, fast handlers would be idle during this time. The partition's mutex guards the fields.
type stock struct {
	wanted int // how many records the partition should be allowed to hold

	added time.Time // when records were last added
	open  int       // unhandled records at that time
}

// fit sets wanted to the number of records that the handlers finish in three times delay, at their pace since the last Add. Fetching
// resumes when half of these records are left. They keep the handlers busy for one and a half times delay, while new records arrive. open
// is the current number of unhandled records. Within paceTime of that Add, fit changes nothing.
func (s *stock) fit(open int, delay time.Duration) {
	if elapsed := time.Since(s.added); elapsed >= paceTime {
		s.wanted = int(3 * delay * time.Duration(s.open-open) / elapsed)
	}
}

// Restock fits the limit of a full partition to the pace of its handlers. Call it before Pause, which a fast partition then may not need.
func (p *Partition) Restock() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stock.fit(p.open, p.workers.config.ResumeDelay)
	if p.full && p.hasRoom() {
		p.resume()
	}
}

// TakesFetched reports whether a full partition accepts fetched records that a pause would discard. It does so if it may keep a
// stock, and has used less than half of maxUncommitted and half of its share of bytes.
func (p *Partition) TakesFetched() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	const overhead = 512 // of a record in memory; without it, many partitions of tiny records would take several times their shares
	memory := p.bytes + int64(p.open)*overhead
	return p.workers.config.ResumeDelay > 0 && len(p.prefix) < maxUncommitted/2 && memory < p.workers.share.Load()/2
}

// lacksRoom says whether reading must stop. The caller holds the mutex.
func (p *Partition) lacksRoom() bool {
	return p.open >= p.limit() || len(p.prefix) >= maxUncommitted || p.bytes >= p.workers.share.Load()
}

// hasRoom says whether a full partition may be read from again. The caller holds the mutex.
func (p *Partition) hasRoom() bool {
	return p.open <= p.limit()/2 && len(p.prefix) <= maxUncommitted/2 && p.bytes <= p.workers.share.Load()/2
}

func (p *Partition) limit() int { return max(p.workers.config.MaxInFlight, p.stock.wanted) }

// makeReady puts a key's queue into the list from which the workers take their work. All partitions share this list, so each may have
// at most MaxInFlight queues in it. Its further queues wait in p.standby, in order. The caller holds the mutex.
func (p *Partition) makeReady(q *queue) {
	if p.listed >= p.workers.config.MaxInFlight {
		p.standby = append(p.standby, q)
		return
	}
	p.listed++
	p.workers.ready.push(q)
}

// taken notes that a worker has taken one of the partition's queues from the ready list, and gives the free place to a queue on
// standby.
func (p *Partition) taken() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.listed--
	if len(p.standby) > 0 {
		next := p.standby[0]
		p.standby = p.standby[1:]
		p.makeReady(next)
	}
}
