package testkit

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Closer is a component that works until it is closed.
type Closer interface {
	Run(ctx context.Context)
	Running() chan struct{}
	Close() error
}

// CloseAtWork checks that Close waits for work in progress. The component must close entered during its work, and then block until leave is
// closed.
func CloseAtWork(t testing.TB, c Closer, entered <-chan struct{}, leave chan<- struct{}) {
	t.Helper()
	ran, closed := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ran)
		c.Run(context.WithoutCancel(t.Context()))
	}()
	<-c.Running()
	<-entered
	go func() {
		defer close(closed)
		_ = c.Close()
	}()
	select {
	case <-closed:
		require.Fail(t, "Close has not waited")
	case <-time.After(100 * time.Millisecond):
	}
	close(leave)
	<-closed
	<-ran
	require.NoError(t, c.Close(), "once more")
	c.Run(t.Context()) // does nothing any more
}
