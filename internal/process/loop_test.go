package process_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/millrace-go/millrace/internal/process/loop"
	"github.com/millrace-go/millrace/internal/process/outage"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestCloseWaitsForTheEndOfWhatRuns(t *testing.T) {
	l := loop.New()
	var ended atomic.Int32
	var running sync.WaitGroup
	begun := make(chan struct{}, 2)
	for range 2 {
		running.Go(func() {
			l.Run(t.Context(), func(ctx context.Context) {
				begun <- struct{}{}
				<-ctx.Done()
				ended.Add(1)
			})
		})
	}
	<-begun
	<-begun
	<-l.Running()
	for range 3 {
		running.Go(func() {
			l.Close()
			require.EqualValues(t, 2, ended.Load())
		})
	}
	running.Wait()
	l.Close()
}

func TestNothingRunsOnceItIsClosed(t *testing.T) {
	l := loop.New()
	l.Close()
	l.Run(t.Context(), func(context.Context) { require.Fail(t, "it runs") })
	select {
	case <-l.Running():
		require.Fail(t, "it says that it runs")
	default:
	}
}

func TestTheEndOfTheContextEndsARunAndTheNextOneMayBegin(t *testing.T) {
	l := loop.New()
	ctx, cancel := context.WithCancel(t.Context())
	runs := 0
	l.Run(ctx, func(ctx context.Context) {
		runs++
		cancel()
		<-ctx.Done()
	})
	l.Run(t.Context(), func(context.Context) { runs++ })
	require.Equal(t, 2, runs)
	l.Close()
}

func TestRepeatPausesAsItIsToldAndLogsErrorsInARowOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		steps := []error{errors.New("a"), errors.New("a"), errors.New("b"), nil, errors.New("b")}
		start, at, logger := time.Now(), []time.Duration{}, watermill.NewCaptureLogger()
		loop.Repeat(ctx, func(context.Context) (time.Duration, error) {
			at = append(at, time.Since(start))
			if len(at) > len(steps) {
				cancel()
				return 0, errors.New("shutting down is none")
			}
			return time.Duration(len(at)) * time.Second, steps[len(at)-1]
		}, logger, outage.Lines{})
		require.Len(t, logger.Captured()[watermill.ErrorLogLevel], 2)
		require.Len(t, logger.Captured()[watermill.InfoLogLevel], 1)
		require.Equal(t, []time.Duration{0, time.Second, 3 * time.Second, 6 * time.Second, 10 * time.Second, 15 * time.Second}, at)
	})
}
