package guides

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/pipeline"
)

// Serve runs the shop until ctx ends. newServer returns the public server, whose requests may publish.
func Serve(ctx context.Context, databaseURL string, brokers []string, newServer func(Millrace) *http.Server, private *http.ServeMux) error {
	config := pipeline.Config{Brokers: brokers, CloseTimeout: 5 * time.Second}
	p, err := pipeline.Open(ctx, databaseURL, config, nil)
	if err != nil {
		return err
	}
	router, server := message.NewDefaultRouter(watermill.NewSlogLogger(nil)), newServer(p)
	if err := AddBilling(router, p); err != nil {
		return errors.Join(err, p.Close())
	}
	endpoints, err := p.Endpoints(nil)
	if err != nil {
		return errors.Join(err, p.Close())
	}
	private.Handle("/", endpoints) // /metrics, /livez and /readyz

	return p.Serve(ctx, func(ctx context.Context) error { return RunBoth(ctx, router, server) })
}

// RunBoth runs a router and a server until ctx or one of the two ends. It then waits for their handlers.
func RunBoth(ctx context.Context, router *message.Router, server *http.Server) error {
	ctx, stop := context.WithCancel(ctx)
	var both errgroup.Group
	both.Go(func() error { defer stop(); return router.Run(ctx) })
	both.Go(func() error {
		defer stop()
		if err := server.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
			return err
		}
		return nil
	})
	<-ctx.Done()
	limited, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	return errors.Join(server.Shutdown(limited), both.Wait()) // only Shutdown waits for running requests
}

// Start runs the pipeline in the background, and returns once it has started. ctx limits only this wait.
// If ctx ends first, Start closes the pipeline, which can take as long as a stop.
// The result stop closes the pipeline. After an error, the pipeline is closed already.
func Start(ctx context.Context, p *pipeline.Pipeline) (stop func() error, err error) {
	ended := make(chan error, 1)
	go func() { ended <- p.Run(context.WithoutCancel(ctx)) }()
	stop = sync.OnceValue(func() error { return errors.Join(p.Close(), <-ended) })
	select {
	case <-p.Running():
		return stop, nil
	case err := <-ended:
		return nil, errors.Join(errors.New("the pipeline has not started"), err, p.Close())
	case <-ctx.Done():
		return nil, errors.Join(ctx.Err(), stop())
	}
}
