package router

import (
	"context"
	"sync"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/delivery/route"
	"github.com/millrace-go/millrace/internal/status/setup"
)

// subscriptionsOf returns what a process declares for a consumer with these routes.
func subscriptionsOf(name string, routes []handlers.Route) (list []roster.Entry) {
	places := map[string]int{}
	for _, each := range routes {
		if _, known := places[each.Topic]; !known {
			places[each.Topic] = len(list)
			list = append(list, roster.Entry{Consumer: name, Topic: each.Topic, Formats: map[string]int{}})
		}
		s := &list[places[each.Topic]]
		if format := route.DeclarationOf(each).Format; format > 0 {
			s.Formats[each.Type] = format
		}
		if each.Type == "" {
			s.Others = true
		} else {
			s.Types = append(s.Types, each.Type)
		}
	}
	return list
}

// lifecycle is the goroutines that send a router's heartbeats, tick its series and monitor it. They end when it begins to close.
type lifecycle struct {
	begin   sync.Once
	running sync.WaitGroup
}

// declare declares the consumers that were added so far, and begins the router's lifecycle. It does not wait for a database that is
// unavailable, because a service must be able to start during an outage. The heartbeats repeat the declaration then.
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
	r.lifecycle.begin.Do(func() {
		r.lifecycle.running.Go(func() {
			live, cancel := r.untilClosing(context.WithoutCancel(ctx))
			defer cancel()
			r.lifecycle.running.Go(func() { r.series.Run(live, r.logger) })
			r.lifecycle.running.Go(func() { r.monitor.Run(live) })
			r.lifecycle.running.Go(func() { r.renewStatistics(live) })
			r.lifecycle.running.Go(func() { setup.Watch(live, r.setup.Load, r.outage.Wait) })
			r.process.Live(live, func() bool { return r.mounted && r.router.IsClosed() }, r.outage.Wait)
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
