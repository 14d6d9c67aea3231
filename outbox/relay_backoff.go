package outbox

import (
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

// unreachableBackoff is the longest pause while the database cannot be reached. Such a try costs the server nothing.
const unreachableBackoff = 2 * time.Second

// pauseAfter returns the pause after a failure of the database. failures counts the earlier ones in a row.
func (c *SubscriberConfig) pauseAfter(err error, failures int) time.Duration {
	return backoff.Jittered(failures, c.MinBackoff, c.maxBackoffAfter(err))
}

// maxBackoffAfter returns the longest pause after a failure of the database. It lies between MinBackoff and MaxBackoff.
func (c *SubscriberConfig) maxBackoffAfter(err error) time.Duration {
	if !postgres.Unreachable(err) {
		return c.MaxBackoff
	}
	longest := max(unreachableBackoff, c.MinBackoff)
	return min(longest, c.MaxBackoff)
}
