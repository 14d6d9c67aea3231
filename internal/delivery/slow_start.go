package delivery

import (
	"sync"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// maxPlaces is the largest Parallelism of Millrace's subscribers.
const maxPlaces = 10_000

// slowStart limits the admitted deliveries of a topic with Batch. Its subscriber delivers many events for each connection, and an
// attempt's time runs while it waits for the handlers before it. Behind slow handlers, most attempts would run out of time. So a
// delivery needs a place. There is one place for each connection at first, and more only while deliveries end quickly.
type slowStart struct {
	places Permits // those beyond the limit stay taken
	quick  time.Duration
	least  int

	mu    sync.Mutex
	limit int
}

// slowStartFor returns nil without Batch, with the consumer's own Parallelism, and on a pool without a limit.
func slowStartFor(c Config) *slowStart {
	connections := postgres.PoolLimit(c.Effect.DB)
	if c.Effect.Batch <= 1 || c.Permits != nil || connections == 0 {
		return nil
	}
	least := max(connections, 16) // even a small pool's first events share transactions
	s := &slowStart{places: make(Permits, maxPlaces), quick: c.Timeout / 8, least: least, limit: least}
	for range maxPlaces - least {
		s.places <- struct{}{}
	}
	return s
}

// enter waits for a place. After nil, call leave.
func (s *slowStart) enter(d *Delivery) error {
	if err := s.places.take(d.ctx); err != nil {
		return err
	}
	d.placed = time.Now()
	return nil
}

// attempt runs one attempt and frees the place after a quick failure. Otherwise the pauses between retries would stop other keys.
// After a slow failure the place stays taken, so that slow retries cannot crowd the pool.
//
// A retry takes no place: a suspect runs alone, so the events that hold the places may be waiting for it. The price is that
// nothing here limits the retries of quick failures.
func (s *slowStart) attempt(d *Delivery, run Attempt) (Result, error) {
	began := time.Now()
	result, err := run(d)
	if err != nil && time.Since(began) <= s.quick {
		s.leave(d)
	}
	return result, err
}

// leave frees two places after a quick delivery if all were taken, and none after a slow one. It does nothing if d has no place.
func (s *slowStart) leave(d *Delivery) {
	if d.placed.IsZero() {
		return
	}
	slow := time.Since(d.placed) > s.quick
	d.placed = time.Time{}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case slow && s.limit > s.least:
		s.limit--
		return
	case !slow && s.limit < maxPlaces && len(s.places) == maxPlaces:
		s.limit++
		s.places.give()
	}
	s.places.give()
}
