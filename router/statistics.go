package router

import (
	"context"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

const (
	renewStatisticsSQL = `select {{schema}}.renew_statistics()`

	statisticsInterval, statisticsTimeout = 10 * time.Second, time.Minute
)

// renewStatistics ends the plans that sessions made while the consumers' tables were tiny. Those plans can read a whole backlog for
// each event. A failure needs no person, because autovacuum does the same later. The first pauses are shorter, because a new
// inbox grows fastest in the backlog after a start.
func (r *Router) renewStatistics(ctx context.Context) {
	for pause := time.Duration(0); r.awaitGrowth(ctx, pause) && r.outage.Wait(ctx) == nil; pause = min(2*pause+time.Second, statisticsInterval) {
		r.mu.Lock()
		consumes := len(r.declared) > 0
		r.mu.Unlock()
		if !consumes {
			continue
		}
		renewing, cancel := context.WithTimeout(ctx, statisticsTimeout)
		_, err := postgres.Exec(renewing, r.db, postgres.Statement(renewStatisticsSQL, r.config.Schema))
		cancel()
		if err != nil && ctx.Err() == nil {
			r.logger.Debug("The statistics of the inbox were not renewed", watermill.LogFields{"error": err.Error()})
		}
	}
}

// awaitGrowth waits for the pause, or until a consumer says that the inbox has grown. It returns false if ctx ends.
func (r *Router) awaitGrowth(ctx context.Context, pause time.Duration) bool {
	select {
	case <-time.After(pause):
	case <-r.grown:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
