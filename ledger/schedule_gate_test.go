//go:build gate

package ledger_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/ledger"
)

// The clock of this process is a day behind the database's.
func TestAClockThatIsWrongDelaysNoRun(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	s.exec("create or replace function millrace.clock() returns timestamptz language sql volatile as $$ select clock_timestamp() + interval '1 day' $$")
	s.changes("a", 1, 1)
	s.relay()
	l, err := ledger.New(s.db, ledger.Config{Connection: s.connection()}, nil)
	require.NoError(t, err)
	_, err = l.Run(t.Context())
	require.NoError(t, err)
	schedule := ledger.NewSchedule(l, time.Millisecond, nil)
	go schedule.Run(t.Context())
	t.Cleanup(func() { require.NoError(t, schedule.Close()) })
	require.Eventually(t, func() bool { return schedule.Stats().Runs > 0 }, soon, tick)
}
