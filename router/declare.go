package router

import (
	"context"
	"sync"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/delivery"
)

// subscriptionsOf returns what a process declares for a consumer with these routes.
func subscriptionsOf(name string, routes []handlers.Route) (list []roster.Subscription) {
	places := map[string]int{}
	for _, route := range routes {
		if _, known := places[route.Topic]; !known {
			places[route.Topic] = len(list)
			list = append(list, roster.Subscription{Consumer: name, Topic: route.Topic, Formats: map[string]int{}})
		}
		s := &list[places[route.Topic]]
		if format := delivery.DeclarationOf(route).Format; format > 0 {
			s.Formats[route.Type] = format
		}
		if route.Type == "" {
			s.Others = true
		} else {
			s.Types = append(s.Types, route.Type)
		}
	}
	return list
}

// life is the goroutines that give a router's signs of life, tick its series and monitor it. They end when it begins to close.
type life struct {
	begin   sync.Once
	running sync.WaitGroup
}

// declare declares the consumers that were added so far, and begins the router's life. It does not wait for a database that is
// unavailable, because a service must be able to start during an outage. The signs of life repeat the declaration then.
func (r *Router) declare(ctx context.Context) {
	declaring, cancel := r.untilClosing(ctx)
	defer cancel()
	if err := r.process.Declare(declaring); err != nil {
		r.logger.Debug("The first declaration of the consumers has failed", watermill.LogFields{"error": err.Error()})
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.stopped {
		return
	}
	r.life.begin.Do(func() {
		r.life.running.Go(func() {
			living, cancel := r.untilClosing(context.WithoutCancel(ctx))
			defer cancel()
			r.life.running.Go(func() { r.series.Run(living, r.logger) })
			r.life.running.Go(func() { r.monitor.Run(living) })
			r.life.running.Go(func() { r.renewStatistics(living) })
			r.process.Live(living, func() bool { return r.mounted && r.router.IsClosed() }, r.outage.Wait)
		})
	})
}

func (r *Router) untilClosing(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		select {
		case <-r.stop:
			cancel()
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}
