package delivery

// A handler may publish a message without its context, which package enclosing refuses. Only a deploy mends that. Until then, each
// further run would fail in the same way, and repeat the handler's outside effects. So such an event waits, and its attempts fail without a run.

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/enclosing"
	"github.com/millrace-go/millrace/internal/delivery/order"
)

const (
	// outsideMemory is how long refused events are remembered at most. They then run again, because a handler may publish only under a
	// condition that has passed, such as a warning of a slow cache.
	outsideMemory = time.Hour
	// maxOutside limits the remembered events of one handler. Further ones run in each attempt.
	maxOutside = 10_000
	// maxOwnText limits the remembered text of a handler's permanent error.
	maxOwnText = 500
)

// publishedOutside remembers the events whose handler has failed only because of a refused Publish. It is safe for concurrent use.
type publishedOutside struct {
	mu     sync.Mutex
	events map[string]error // what each event_id fails with; usually nil
	since  time.Time        // when events got its first entry
}

// run calls the handler of an event, unless that event is remembered.
func (p *publishedOutside) run(eventID string, handler func() error) error {
	if err := p.errorOf(eventID); err != nil {
		return err
	}
	err := enclosing.Run(handler)
	switch {
	case !errors.Is(err, enclosing.ErrOutside), errors.Is(err, order.ErrPoisoned): // a poison topic has the event, so it must not come again
		return err
	case event.IsPermanent(err): // a dead letter would not run again after the deploy, so its message would never be published
		own := strings.Replace(withoutRowData(err), enclosing.ErrOutside.Error(), "that error", 1)
		err = fmt.Errorf("%w; the handler's result: %s", enclosing.ErrOutside, Escape(own, maxOwnText))
		p.add(eventID, err)
	case !hasOtherCause(err):
		p.add(eventID, enclosing.ErrOutside)
	}
	return err // an error of the handler's own keeps its retries, because the next run may not publish, as with an alert in an outage
}

// hasOtherCause reports whether err wraps an error besides the refusal.
func hasOtherCause(err error) bool {
	return slices.ContainsFunc(unwrapAll(err), func(e error) bool {
		return !errors.Is(e, event.ErrNoTx) // the refusal wraps that error, so this leaves out the errors around it and inside it
	})
}

func (p *publishedOutside) errorOf(eventID string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.events != nil && time.Since(p.since) >= outsideMemory {
		p.events = nil
	}
	return p.events[eventID]
}

func (p *publishedOutside) add(eventID string, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.events == nil {
		p.events, p.since = map[string]error{}, time.Now()
	}
	if len(p.events) < maxOutside {
		p.events[strings.Clone(eventID)] = err // the id may share its memory with all headers of the message
	}
}
