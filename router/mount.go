package router

import (
	"context"
	"database/sql"
	"errors"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/outbox"
)

// Mounted adds consumers to a Watermill router that you run and close yourself.
type Mounted struct{ router *Router }

var _ handlers.Registrar = (*Mounted)(nil)

// Mount prepares your router for consumers. To keep your Watermill handlers, use Router.Middleware and Subscriber instead. Of config, only
// SubscriberConstructor is required. The logger may be nil.
//
// Mount runs no relay and no upkeep, and refuses a Config that asks for them. For a relay on the same router, set
// forwarder.Config.Router.
//
// The router's own middleware runs around the consumers' chain, where it sees only shutdowns and outages of the database as errors.
// So move PoisonQueue, InstantAck and Deduplicator from the router to your other handlers: they would acknowledge such events.
func Mount(on *message.Router, db *sql.DB, config Config, logger watermill.LoggerAdapter) (*Mounted, error) {
	switch {
	case on == nil:
		return nil, prefixed(errors.New("the router to mount on is nil"))
	case config.Publisher != nil:
		return nil, prefixed(errors.New("Publisher is set, but Mount runs no relay: add one with forwarder.Config.Router"))
	case config.Upkeep.Mode == UpkeepOn:
		return nil, prefixed(errors.New(`Upkeep is on, but Mount runs none: run a retention.Cleaner, or "millrace run"`))
	}
	config.ConsumeOnly = true
	r, err := New(db, config, logger)
	if err != nil {
		return nil, err
	}
	r.router, r.mounted = on, true
	if on.IsRunning() {
		r.declare(context.Background()) // a series needs no consumer
	} else { // plugins run before any handler starts
		on.AddPlugin(func(*message.Router) error {
			r.declare(context.Background())
			return nil
		})
	}
	return &Mounted{r}, nil
}

// Consume works like Router.Consume: it adds the consumer's handlers with their whole chain, and their replay handlers. If your
// router is running, call its RunHandlers afterwards.
//
// The chain begins with middleware.IDFromUUID, so a plain Watermill message is known by its UUID.
func (m *Mounted) Consume(name string, config handlers.ConsumerConfig, routes ...handlers.Route) error {
	err := m.router.Consume(name, config, routes...)
	if err == nil && m.router.router.IsRunning() {
		m.router.declare(context.Background())
	}
	return err
}

// Outbox returns the long-lived publisher that writes events in the transaction of their message's context.
func (m *Mounted) Outbox() *outbox.ContextPublisher { return m.router.Outbox() }

// DB returns the pool that Mount was given.
func (m *Mounted) DB() *sql.DB { return m.router.DB() }

// Close closes the consumers' subscribers, and ends their heartbeats and their wait for an unavailable database. It also ends the
// series of handlers.Event.Every, and cancels the calls that still run. Call it after your router has closed.
func (m *Mounted) Close() error { return m.router.Close() }
