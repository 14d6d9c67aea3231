package delivery

// A misspelt type would skip its events without a trace, in a route as in ConsumerConfig.Types. But a type that never arrives may also just
// be rare. So the log has an error only if a skipped type resembles one that has not arrived. A process logs each line once.

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/delivery/route"
)

const (
	// maxLoggedTypes limits how many skipped types of a topic are remembered. Their names come from other programs.
	maxLoggedTypes = 100
	// manySkips is the number of skips after which the log says that none of the consumer's types has arrived.
	manySkips = 1000
)

// typeLog knows which types have arrived on a consumer's topic, and logs the skipped ones. It is safe for concurrent use.
type typeLog struct {
	logger  watermill.LoggerAdapter
	own     []string                // the types that have a route
	arrived map[string]*atomic.Bool // for each of them

	mu      sync.Mutex
	skipped map[string]bool // the types that have been skipped
	events  int             // that have been skipped
}

func newTypeLog(routes route.Table, logger watermill.LoggerAdapter) *typeLog {
	l := &typeLog{logger: logger, arrived: map[string]*atomic.Bool{}, skipped: map[string]bool{}}
	for _, each := range routes {
		l.own, l.arrived[each.Type] = append(l.own, each.Type), new(atomic.Bool)
	}
	return l
}

// noteRouted says that an event of this route has arrived, so its type is spelt right.
func (l *typeLog) noteRouted(found *route.Route) {
	if arrived := l.arrived[found.Type]; !arrived.Load() {
		arrived.Store(true)
	}
}

// noteSkipped says that an event of this type has been skipped.
func (l *typeLog) noteSkipped(name string) {
	name = name[:min(len(name), naming.MaxIDLength)]
	l.mu.Lock()
	first := !l.skipped[name] && len(l.skipped) < maxLoggedTypes
	if first {
		l.skipped[name] = true
	}
	l.events++
	many := l.events == manySkips
	l.mu.Unlock()
	if first {
		l.logFirst(name)
	}
	if many && len(l.awaited()) == len(l.own) {
		l.logger.Info("The consumer has skipped every event since its start; unless its types are rare, check their spelling",
			watermill.LogFields{"events": manySkips, "types": l.own})
	}
}

func (l *typeLog) logFirst(skipped string) {
	fields := watermill.LogFields{"event_type": skipped, "types": l.own}
	for _, own := range l.awaited() {
		if own != skipped && route.MayBeMisspelt(own, skipped) {
			l.logger.Error("Events are skipped, and the consumer's type seems misspelt", fmt.Errorf(
				"the consumer waits for %q, but the events have the type %q: correct the name, and deliver them with "+
					"`millrace reconcile refill --skipped`; if both types exist, name both, and let the handler ignore %[2]q", own, skipped), fields)
			return
		}
	}
	l.logger.Info("Events of this type are skipped, because the consumer has no route for it", fields)
}

// awaited returns the consumer's types of which no event has arrived.
func (l *typeLog) awaited() []string {
	return slices.DeleteFunc(slices.Clone(l.own), func(name string) bool { return l.arrived[name].Load() })
}

// hasSkipped reports whether an event of this type has really been skipped before. Only then is a skip presumed. Middleware may rename every
// event of a type, and each presumption would then cost a correction.
func (l *typeLog) hasSkipped(eventType string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.skipped[eventType]
}
