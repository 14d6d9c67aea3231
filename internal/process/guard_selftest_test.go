package process_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/process/guard"
)

func TestSelfTestLogsAFailureOnce(t *testing.T) {
	for lines, works := range []func() bool{func() bool { return true }, func() bool { return false }, func() bool { panic("renamed") }} {
		logger := watermill.NewCaptureLogger()
		run := guard.SelfTest("events are lost", works)
		run(logger)
		run(logger)
		require.Len(t, logger.Captured()[watermill.ErrorLogLevel], lines)
	}
}
