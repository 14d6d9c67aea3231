package presence

import "time"

// doubtAfter is how long a process without its lock can trust its leases. Other processes need at least 2 s for killedAfter looks.
const doubtAfter = 1500 * time.Millisecond

// expectDoubt calls each holder's Doubt after doubtAfter, unless cancelDoubt comes first. It uses a timer, because the watcher may be
// waiting for the pool then. Further failures of the same outage change nothing.
func (p *Process) expectDoubt() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.doubt == nil && p.enlisted.Load() {
		p.doubt = time.AfterFunc(doubtAfter, p.warnHolders)
	}
}

func (p *Process) warnHolders() {
	for _, h := range p.currentHolders() {
		if h.Doubt != nil {
			h.Doubt()
		}
	}
}

// cancelDoubt notes that the process no longer looks killed: it has its lock again, or has withdrawn its names.
func (p *Process) cancelDoubt() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.doubt != nil {
		p.doubt.Stop()
		p.doubt = nil
	}
}
