package chains

import "time"

// maxUncommitted is how many handled records may wait behind an unhandled record before fetching pauses. It limits how many
// records are delivered again after a crash.
const maxUncommitted = 10_000

// stock lets a fast partition hold more than MaxInFlight records, so that its handlers have work until a pause has ended. The number
// of its keys does not grow, because other partitions wait behind them for a worker. The partition's mutex guards the fields.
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
	limit := p.workers.config.MaxInFlight
	return p.open >= max(limit, p.stock.wanted) || len(p.chains) >= limit || len(p.prefix) >= maxUncommitted || p.bytes >= p.workers.share.Load()
}

// hasRoom says whether a full partition may be read from again. The caller holds the mutex.
func (p *Partition) hasRoom() bool {
	limit := p.workers.config.MaxInFlight
	low := p.open <= limit/2 || p.open <= p.stock.wanted/2 && len(p.chains) < limit
	return low && len(p.prefix) <= maxUncommitted/2 && p.bytes <= p.workers.share.Load()/2
}
