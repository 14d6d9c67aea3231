package keyqueue

import "time"

// maxUncommitted is how many handled records may wait behind an unhandled record before fetching pauses. It limits how many
// records are delivered again after a crash.
const maxUncommitted = 10_000

// stock lets a fast partition hold more than MaxInFlight records, so that its handlers have work until a pause has ended. The
// partition's mutex guards the fields.
type stock struct {
	wanted int // records

	added time.Time // the last Add
	open  int       // unhandled records at that time
}

// fit sets wanted by the pace since the last Add. Reading resumes at half of wanted, which then lasts for one and a half delays.
func (s *stock) fit(open int, delay time.Duration) {
	s.wanted = int(3 * delay * time.Duration(s.open-open) / max(time.Since(s.added), time.Millisecond))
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

// makeReady gives a queue to the workers. At most MaxInFlight queues of a partition are in their ready list, because other partitions wait
// behind them. Further queues stand by in order. The caller holds the mutex.
func (p *Partition) makeReady(q *queue) {
	if p.listed >= p.workers.config.MaxInFlight {
		p.standby = append(p.standby, q)
		return
	}
	p.listed++
	p.workers.ready.push(q)
}

// taken notes that a worker has taken a queue from the ready list.
func (p *Partition) taken() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.listed--; len(p.standby) > 0 {
		next := p.standby[0]
		p.standby = p.standby[1:]
		p.makeReady(next)
	}
}
