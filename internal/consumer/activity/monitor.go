package activity

import (
	"context"
	"database/sql"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/process/backoff"
)

// MaxStandstill is how long events may wait without a reason before Health says so.
const MaxStandstill = 15 * time.Second

// interval is the time between two looks of a Monitor.
const interval = time.Second

var errOverdue = errors.New("it ignores the end of its context, and blocks its key until it returns: pass the context to every call that can wait")

// Monitor has the consumers and the pool of one router. It runs no statement, and is safe for concurrent use.
type Monitor struct {
	logger watermill.LoggerAdapter
	pool   pool

	mu        sync.Mutex
	consumers map[string]*Consumer
}

// NewMonitor returns a Monitor without consumers.
func NewMonitor(db *sql.DB, logger watermill.LoggerAdapter) *Monitor {
	return &Monitor{logger: logger, pool: pool{db: db}, consumers: map[string]*Consumer{}}
}

// Consumer returns the consumer with this name, which it adds at the first call.
func (m *Monitor) Consumer(name string) *Consumer {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.consumers[name] == nil {
		m.consumers[name] = &Consumer{
			busy: time.Now(), long: map[string]time.Time{}, parked: map[string]time.Time{}, hindered: map[string]time.Time{}, repeats: map[string]repeat{},
		}
	}
	return m.consumers[name]
}

// Consumers returns all consumers by their names.
func (m *Monitor) Consumers() map[string]*Consumer {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.consumers)
}

// Run logs overdue handlers and a used-up pool, until ctx ends.
func (m *Monitor) Run(ctx context.Context) {
	for backoff.Sleep(ctx, interval) == nil {
		for _, c := range m.Consumers() {
			for _, s := range c.sweep(time.Now()) {
				m.logger.Error("A handler has outlived its time limit", errOverdue, s.Fields().Add(watermill.LogFields{"timeout": s.limit.String()}))
			}
		}
		m.lookAtPool()
	}
}

// Slot is embedded in metrics.ConsumerCollector. So a router can give it a Monitor, and router.Observer needs no further method.
type Slot struct {
	mu       sync.Mutex
	monitors []*Monitor
}

func (s *Slot) slot() *Slot { return s }

// Holder is a type that embeds Slot.
type Holder interface{ slot() *Slot }

// ShowTo adds the Monitor to an observer that is a Holder.
func (m *Monitor) ShowTo(observer any) {
	if h, ok := observer.(Holder); ok {
		s := h.slot()
		s.mu.Lock()
		defer s.mu.Unlock()
		s.monitors = append(s.monitors, m)
	}
}

// Monitors returns those that the holder was shown.
func Monitors(h Holder) []*Monitor {
	s := h.slot()
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.monitors)
}
