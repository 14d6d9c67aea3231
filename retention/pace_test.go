package retention_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/retention"
)

func TestOnlyManyKeptEventsAreOverdue(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	overdue := func(config retention.Config) time.Duration {
		pace, err := r.cleaner(config).Pace(t.Context())
		require.NoError(t, err)
		return pace.Overdue.Round(day)
	}
	r.written("few", 5, 20*day)
	require.Equal(t, 6*day, overdue(retention.Config{}), "no cleaner has ever run")
	r.clean(retention.Config{})
	require.Zero(t, overdue(retention.Config{}))
	r.written("many", 5000, 18*day)
	require.Equal(t, 4*day, overdue(retention.Config{Outbox: day}), "the recorded age counts")
	r.clean(retention.Config{Outbox: retention.Forever})
	require.Zero(t, overdue(retention.Config{}))
}
