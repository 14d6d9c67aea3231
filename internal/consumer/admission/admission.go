// Package admission tells the inbox on which terms a consumer has admitted an event. The event may then wait long for its turn, and
// no deadline of its context ends that wait.
package admission

import "time"

// Terms apply to one attempt. The zero value sets none.
type Terms struct {
	// BeginTimeout limits the time from the event's turn until its handler: the wait for a connection, and the first statements.
	BeginTimeout time.Duration
	// Revoked returns the reason for which the handler must not begin any more, or nil. It may be nil, and must not block.
	Revoked func() error
	// Fetched is when the subscriber got the event from its broker. The zero value means long ago.
	Fetched time.Time
	// NoHandler says that only Millrace's own statements run in the transaction. It then needs none of the handlers' slots.
	NoHandler bool
	// Acked is closed once the subscriber has an ack for the event, which then does not come again. It may be nil.
	Acked <-chan struct{}
}

// Check returns the result of Revoked.
func (t Terms) Check() error {
	if t.Revoked == nil {
		return nil
	}
	return t.Revoked()
}
