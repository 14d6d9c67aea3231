package pipeline

import (
	"context"
	"errors"
	"time"
)

// Serve runs the pipeline while your function serve runs, and closes the pipeline after serve has returned. So requests and handlers
// can still publish during a shutdown. Call Serve once, instead of Run and Close:
//
//	return p.Serve(ctx, router.Run)
//
// serve runs your routers and servers. Its context ends when ctx ends, or when the pipeline fails or is closed. serve must then wait
// for its running requests and handlers, and return. docs/production/service.md#stop shows that for a router and an HTTP server.
// If you have neither, pass nil: Serve then runs the pipeline until ctx ends. Do not pass the Run of a router without handlers, because
// that Run ignores its context, and Serve never returns.
//
// Serve calls serve at once, so your health checks can answer while the pipeline starts. Call Consume and Listen before Serve.
// In a short job, end serve with [Pipeline.Flush], which waits until the events are sent. Give that call a deadline.
//
// Serve returns the errors of serve, [Pipeline.Close] and [Pipeline.Run], joined. It adds no error for the end of ctx.
// If serve panics, Serve closes the pipeline, logs the pipeline's errors, and lets the panic continue.
func (p *Pipeline) Serve(ctx context.Context, serve func(context.Context) error) (err error) {
	if serve == nil {
		serve = awaitEnd
	}
	ctx, stop := context.WithCancel(ctx)
	wasOpen := !p.stopping.Load()
	ended := make(chan error, 1)
	go func() {
		defer stop()
		err := p.Run(context.WithoutCancel(ctx))
		if wasOpen && errors.Unwrap(err) == ErrClosed { //nolint:errorlint // errors.Is would match any closed part
			err = nil // serve has failed or was stopped so soon that Close came before Run
		}
		ended <- err
	}()

	returned := false
	defer func() {
		stop() // after a panic, goroutines of serve may still run
		err = errors.Join(err, p.Close(), <-ended)
		if err != nil && !returned {
			p.logger.Error("The pipeline has ended with an error during a panic", err, nil)
		}
	}()
	err = serve(ctx)
	returned = true // serve has not panicked
	if err == nil {
		p.awaitStart(ctx)
	}
	return err
}

// awaitStart keeps a short job from closing the pipeline before Run has begun. Close would then neither send nor log the job's events.
func (p *Pipeline) awaitStart(ctx context.Context) {
	select {
	case <-p.Running():
	case <-ctx.Done():
	case <-time.After(5 * time.Second): // Run has begun, and waits for a server
	}
}

func awaitEnd(ctx context.Context) error {
	<-ctx.Done()
	return nil
}
