package slots

// parkedLimit returns how many of size slots the transactions of parked events may hold. They leave one to new events, besides the
// slot that is kept for other consumers. A tiny pool still gives them two, or its backlogs would hardly end.
func (p *Pool) parkedLimit(size int) int {
	return max(size-min(len(p.consumers), 2), 2)
}

// Crew counts the busy workers of one subscription to parked events. A worker that waits for a slot uses up its attempt's time, so
// crews grow only as far as their workers get a slot at once.
type Crew struct {
	pool    *Pool
	workers int
}

// NewCrew returns a crew without workers. Set it to 0 when its subscription ends.
func (p *Pool) NewCrew() *Crew { return &Crew{pool: p} }

// Grow sets the number of workers, adds up to more, and returns how many it has added. All crews together grow to three quarters of
// limit slots, and leave one slot to the parked events of yet another subscription.
func (c *Crew) Grow(workers, more, limit int) (added int) {
	p := c.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	p.limit = limit
	size := p.size()
	c.set(workers)
	added = max(min(more, min(size*3/4, p.parkedLimit(size)-1)-p.workers), 0)
	c.set(workers + added)
	return added
}

// Set sets the number of workers.
func (c *Crew) Set(workers int) {
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	c.set(workers)
}

func (c *Crew) set(workers int) {
	c.pool.workers += workers - c.workers
	c.workers = workers
}
