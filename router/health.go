package router

import (
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/activity"
	"github.com/millrace-go/millrace/internal/consumer/pause"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/transport"
)

// healthTimeout limits the questions that Health asks PostgreSQL.
const healthTimeout = 2 * time.Second

//go:embed sql/standing.sql
var standingSQL string

// ErrHandlerHangs is among the errors of Health while a handler or call has ignored the end of its context for 15 s. The process keeps
// its topics or partitions meanwhile, and only a restart ends that handler.
var ErrHandlerHangs = errors.New("a handler hangs")

// Health returns nil while events can flow, and otherwise an error that names each problem:
//   - The router is not running.
//   - PostgreSQL does not answer, the pool has been full for 30 s, or Millrace's tables were emptied.
//   - The database lacks a migration, or the role a privilege, without which the events of this process stop. Other missing
//     privileges are only logged.
//   - Unsent events count as sent, because the outbox hands out positions again.
//   - The relay has no lease, its statements or sends fail, or it holds a topic, such as a missing dead-letter topic.
//   - A subscriber has ended its subscription, or no handler has subscribed to a result of Subscriber. A result that you have closed
//     does not count while another one runs.
//   - Middleware holds a message that has lost its router's context, or a chain of your own does not fit its subscriber, so that its events wait.
//   - A handler still runs 15 s after its time limit: ErrHandlerHangs.
//   - A consumer's parked events have been due for 15 s, and it has not worked on any of them in that time.
//   - The publisher or a subscriber has a method "Health() error", and it returns an error. That method must not block.
//
// Health returns within 3 s and is safe for concurrent use. Use it as a readiness probe. Restart only on ErrHandlerHangs.
func (r *Router) Health(ctx context.Context) error {
	r.mu.Lock()
	stopped, topicHandlers, declared := r.stopped, r.topicHandlers, r.watchedSubscriptions()
	subscribed := slices.Sorted(maps.Keys(r.userSubscriptions))
	r.mu.Unlock()
	check := r.setup.Load()
	switch {
	case stopped:
		return prefixed(ErrClosed)
	case !r.router.IsRunning():
		return prefixed(errors.Join(errors.New("it is not running yet"), check.Fault()))
	}
	ctx, cancel := context.WithTimeout(ctx, healthTimeout)
	defer cancel()
	var errs []error
	var stall error
	full, err := r.probe.Ask(ctx, r.db, func(ctx context.Context, conn *sql.Conn) error {
		if err := check.Ask(ctx, conn); err != nil || check.Fault() != nil {
			return err
		}
		err := check.UnlessRefused(postgres.CheckRows(ctx, conn, r.config.Schema))
		if err == nil {
			stall = check.Stall(ctx, conn) // the probe must not take it for an outage
		}
		return err
	})
	if err = errors.Join(err, check.Fault(), stall); err != nil {
		errs = append(errs, fmt.Errorf("database: %w", err))
	} else if !full {
		errs = append(errs, r.parkedHealth(ctx, declared))
	}
	errs = append(errs, r.relayHealth(), r.lost.Health())
	consumers := r.monitor.Consumers()
	for _, name := range slices.Sorted(maps.Keys(consumers)) {
		if hung := consumers[name].Stats().Hung; hung > 0 {
			errs = append(errs, fmt.Errorf("consumer %s: %w, so restart the process; events that it blocks: at least %d", name, ErrHandlerHangs, hung))
		}
	}
	for _, h := range topicHandlers {
		if err := h.health(); err != nil {
			errs = append(errs, fmt.Errorf("consumer %s: %w", h.consumer, err))
		}
	}
	for _, name := range subscribed {
		errs = append(errs, r.subscriptionsHealth(name, true))
	}
	return prefixed(errors.Join(errs...))
}

// parkedHealth names the parked events that stand still. It asks the database only about subscriptions that show no activity.
func (r *Router) parkedHealth(ctx context.Context, declared []roster.Entry) error {
	patience := activity.MaxStandstill + r.config.ReplayInterval
	idle := slices.DeleteFunc(declared, func(s roster.Entry) bool {
		consumer := r.monitor.Consumer(s.Consumer)
		if pause.Of(r.db, r.config.Schema).Has(s.Consumer) || r.parkedWaitForPermit(s) {
			consumer.ExcuseParked(s.Topic)
		}
		return time.Since(consumer.ParkedBusyUntil(s.Topic)) < patience
	})
	if len(idle) == 0 {
		return nil
	}
	document, err := json.Marshal(idle)
	if err != nil {
		return err
	}
	var errs []error
	err = postgres.Each(ctx, r.db, postgres.Statement(standingSQL, r.config.Schema), []any{string(document), patience.Milliseconds()}, func(scan postgres.Scan) error {
		var consumer, topic string
		var seconds int64
		if err := scan(&consumer, &topic, &seconds); err != nil {
			return err
		}
		errs = append(errs, fmt.Errorf("consumer %s: parked events of %s stand still, and the first has been due for %s; handlers past their time limit: %d",
			consumer, topic, time.Duration(seconds)*time.Second, r.monitor.Consumer(consumer).Stats().Overdue))
		return nil
	})
	if err != nil {
		return fmt.Errorf("database: look for parked events: %w", err)
	}
	return errors.Join(errs...)
}

func (r *Router) relayHealth() error {
	if r.forwarder == nil {
		return nil
	}
	var err error
	switch stats := r.forwarder.Stats(); {
	case !stats.Registered && !stats.StandsBy:
		err = errors.New("the relay has no lease")
	case stats.DatabaseFails:
		err = errors.New("the relay's statements fail")
	case stats.Held > 0:
		err = fmt.Errorf("topics that the relay holds: %d", stats.Held)
	case stats.SendsFail: // otherwise the event that failed is parked, or another relay has it
		if watched, ok := r.config.Publisher.(*watchedPublisher); ok {
			err = watched.lastFailure()
		}
	}
	return errors.Join(err, transport.HealthOf(r.config.Publisher))
}

// watchedPublisher remembers whether the last send failed, because Watermill's publishers do not report their health.
type watchedPublisher struct {
	message.Publisher
	last atomic.Pointer[error]
}

func (p *watchedPublisher) Publish(topic string, messages ...*message.Message) error {
	err := p.Publisher.Publish(topic, messages...)
	p.last.Store(&err)
	return err
}

func (p *watchedPublisher) Health() error { return transport.HealthOf(p.Publisher) }

func (p *watchedPublisher) lastFailure() error {
	if last := p.last.Load(); last != nil && *last != nil && !event.IsPermanent(*last) {
		return fmt.Errorf("the relay's last send failed: %w", *last)
	}
	return nil
}

// topicHandler is the router's handler for one topic of a consumer, with the broker's subscriber.
type topicHandler struct {
	consumer   string
	subscriber message.Subscriber
	handler    *message.Handler
}

func (h topicHandler) health() error {
	select {
	case <-h.handler.Stopped():
		return errors.New("its subscription has ended: look for the cause in the log, and restart the process")
	default:
		return transport.HealthOf(h.subscriber)
	}
}
