package testkit

import (
	"context"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
)

// Component is a router, a forwarder or a pipeline.
type Component interface {
	Run(context.Context) error
	Running() chan struct{}
	Close() error
}

// Run runs c until stop is called or the test ends, and returns once c is running. Neither Run nor Close of c may fail.
func Run(t testing.TB, c Component) (stop func()) {
	t.Helper()
	ended := make(chan error, 1)
	go func() { ended <- c.Run(context.Background()) }()
	stop = sync.OnceFunc(func() {
		if assert.NoError(t, c.Close()) { // OnceFunc would turn the Goexit of require into a panic
			assert.NoError(t, <-ended)
		}
	})
	t.Cleanup(stop)
	<-c.Running()
	return stop
}
