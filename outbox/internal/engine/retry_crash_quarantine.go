package engine

import "time"

// Relays also die for reasons of their own, so a quarantine for crashes may hit a healthy event. The relay therefore *revives* such
// an event: its row becomes retrying, as after an operator's retry, and stays the head of its key.
const (
	// MaxRevivals is the highest number of attempts with which an event is revived.
	MaxRevivals = 5
	// FirstRevival is the pause after one attempt. It doubles with each further attempt.
	FirstRevival = 10 * time.Second
	// ClassCrash is the error class of an event that relays died with.
	ClassCrash = "crash"
)

// Revival is an event that has been revived.
type Revival struct {
	Place
	EventID string
}

// PlanRevive returns the shards in which to revive events, if it is time to look for such events.
func (e *Engine) PlanRevive(now time.Time) []*Shard {
	if e.reviveAt.IsZero() || now.Before(e.reviveAt) {
		return nil
	}
	e.reviveAt = time.Time{}
	return e.Owned()
}

// Revived records that these events are due. next is the time until more can be revived, or negative if none can.
func (e *Engine) Revived(revived []Revival, next time.Duration, now time.Time) {
	for _, r := range revived {
		if s := e.Shards[r.Shard]; s != nil && s.guard != nil && s.guard.suspect == r.Position {
			s.guard.suspect = 0 // the deaths on record have been counted
		}
		e.look(now)
	}
	if next >= 0 && e.reviveAt.IsZero() { // at most SweepInterval ahead, because the database's clock may jump
		e.reviveAt = now.Add(min(next, e.config.SweepInterval))
	}
}

// NotRevived schedules another look after a failed statement. It may have revived events, if only its answer was lost.
func (e *Engine) NotRevived() {
	e.lookToRevive()
	e.look(e.reviveAt)
}

func (e *Engine) lookToRevive() { e.reviveAt = time.Unix(0, 1) }
