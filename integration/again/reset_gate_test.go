//go:build gate

package again_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestAResetLogsOneErrorAndARestartNone(t *testing.T) {
	t.Parallel()
	f, events := newFixture(t, 3), 0
	// run handles further events, and returns the errors about a reset.
	run := func() []watermill.CapturedMessage {
		log := watermill.NewCaptureLogger()
		p := f.pipeline(log)
		require.NoError(t, p.Handle(f.Consumer, f.Topic, func(*message.Message) error { return nil }))
		stop := testkit.Run(t, p)
		f.write(events, events+30)
		events += 30
		f.awaitDone(events)
		f.await("sum(next_offset) = $1 from millrace.inbox_offset", events)
		stop()
		return errorsWith(log, "moved back or deleted")
	}
	require.Empty(t, run())
	require.Empty(t, run())
	testkit.Exec(t, f.db, "update millrace.inbox_offset set next_offset = next_offset + 1") // as after a kill between storing and committing
	require.Empty(t, run())

	deleted, err := testkit.Admin(t).DeleteGroup(t.Context(), f.Consumer)
	require.NoError(t, err)
	require.NoError(t, deleted.Err)
	logged := run()
	require.Len(t, logged, 1)
	require.EqualValues(t, 90, logged[0].Fields["records"])
	require.ErrorContains(t, logged[0].Err, "reconcile refill --handled")
	require.ErrorContains(t, logged[0].Err, "a new name")

	testkit.Commit(t, f.Consumer, f.Topic, 0)
	require.Len(t, run(), 1)
	require.Empty(t, run())
}
