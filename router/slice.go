package router

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/carried"
	"github.com/millrace-go/millrace/internal/failure"
	"github.com/millrace-go/millrace/internal/guard"
	"github.com/millrace-go/millrace/internal/logkeys"
	"github.com/millrace-go/millrace/internal/packed"
	"github.com/millrace-go/millrace/internal/slicing"
)

var errFirstEvents = errors.New("the first events after a start need crash notes")

// slice is one offer of a subscriber. It judges no event: whatever does not simply commit is left to the middleware.
// A slice does not travel as one Watermill message, because middleware would then see a message that is not an event.
type slice struct {
	*sliceTaker
	members   []*member // as offered
	partition int32
	starting  bool        // the slice only skips duplicates: see firstAlone
	left      map[int]int // for each chain, the first member that is left to the middleware
}

type member struct {
	*slicing.Record
	n       int // its index among the members
	id      string
	route   *slicing.Route // nil if the event is skipped
	item    any
	step    guard.Step
	outcome string // of the step
}

func newSlice(t *sliceTaker, records []slicing.Record) *slice {
	s := &slice{sliceTaker: t, members: make([]*member, len(records)), partition: records[0].Delivery.Partition, left: map[int]int{}}
	s.starting = records[0].Row == nil && t.count(s.partition, 0) < firstAlone
	room := make([]member, len(records))
	for i := range records {
		room[i] = member{Record: &records[i], n: i, id: records[i].Message.Metadata[event.IDKey], outcome: "not_attempted"}
		s.members[i] = &room[i]
	}
	return s
}

// handle commits the members of each route in turn.
func (s *slice) handle(ctx context.Context) {
	s.prepare()
	waiting := s.free(s.members)
	if s.config.Tracer != nil {
		defer s.trace(waiting)()
	}
	for len(waiting) > 0 && !stopping(ctx) {
		var next []*member
		next, waiting = ofOneRoute(waiting)
		s.commit(ctx, next)
		waiting = s.free(waiting)
	}
}

// prepare decodes the members, and leaves those that need the middleware.
func (s *slice) prepare() {
	ids, done := make(map[string]bool, len(s.members)), 0
	err := guard.Contained(func() error {
		for _, m := range s.members {
			if ids[m.id] || !m.ordinary() || hasDerivedID(m.Record) || !s.starting && !s.decode(m) {
				s.leave(m)
			}
			ids[m.id] = true
			done++
		}
		return nil
	})
	if err != nil { // a codec or an upcaster has panicked
		s.leave(s.members[done:]...)
	}
}

// ordinary reports whether middleware.Dedup would take the message as it is.
func (m *member) ordinary() bool {
	_, isPacked := m.Message.Metadata[packed.Key]
	_, mayBeReturned := m.Message.Metadata[event.OriginalIDKey]
	renamed := m.Row != nil && m.Row.EventID != m.id
	return !renamed && !isPacked && !mayBeReturned && m.Delivery.Undecodable == nil && event.ValidateID(m.id) == nil
}

// hasDerivedID reports whether a record has only a derived id, which middleware may replace. The id of an inbox row is final.
func hasDerivedID(r *slicing.Record) bool {
	id := r.Message.Metadata[event.IDKey]
	return r.Row == nil && strings.HasPrefix(id, "derived:") && id == event.DeriveID(r.Delivery, r.Message.Payload)
}

// decode finds a member's route and item. It returns false unless the event is skipped, or its route takes slices and can decode it.
func (s *slice) decode(m *member) bool {
	probe := &slicing.Probe{Context: m.Message.Context()}
	m.Message.SetContext(probe)
	_, err := s.consumer.handlers[s.topic](m.Message)
	m.Message.SetContext(probe.Context)
	if m.route = probe.Route; err != nil || m.route == nil {
		return err == nil && !probe.Routed
	}
	m.item, err = m.route.Decode(m.Message)
	return err == nil
}

// leave leaves members to the middleware. The later members of their chains wait for another slice.
func (s *slice) leave(members ...*member) {
	for _, m := range members {
		m.Fate = slicing.Alone
		if first, ok := s.left[m.Chain]; !ok || m.n < first {
			s.left[m.Chain] = m.n
		}
	}
}

// free returns the members that are not left, and follow none that is.
func (s *slice) free(members []*member) []*member {
	return slices.DeleteFunc(slices.Clone(members), func(m *member) bool {
		first, ok := s.left[m.Chain]
		return ok && m.n >= first
	})
}

// ofOneRoute picks the members of the first route that overtake no other member of their chain.
func ofOneRoute(members []*member) (picked, rest []*member) {
	var route *slicing.Route
	passed := map[int]bool{}
	for _, m := range members {
		if route == nil {
			route = m.route
		}
		if passed[m.Chain] || m.route != nil && m.route != route {
			passed[m.Chain], rest = true, append(rest, m)
		} else {
			picked = append(picked, m)
		}
	}
	return picked, rest
}

// commit handles members of one route, in one transaction unless that fails.
func (s *slice) commit(ctx context.Context, members []*member) {
	if members = s.free(members); len(members) == 0 || stopping(ctx) {
		return
	}
	outcomes, err := s.attempt(ctx, members)
	culprit := -1
	if named, ok := errors.AsType[*slicing.Failure](err); ok {
		culprit = slices.IndexFunc(members, func(m *member) bool { return m.Message == named.Message })
	}
	switch {
	case err == nil:
		s.committed(members, outcomes)
	case outcomes != nil:
		for i, m := range members {
			if outcomes[i] == inbox.Blocked {
				s.leave(m)
			}
		}
		s.commit(ctx, members)
	case culprit >= 0:
		s.leave(members[culprit])
		s.commit(ctx, members)
	case len(members) == 1, s.starting, inbox.IsInfrastructure(err) && !failure.LostRace(err):
		s.leave(members...)
	default:
		s.logHalving(len(members), err)
		s.commit(ctx, members[:len(members)/2])
		s.commit(ctx, members[len(members)/2:])
	}
}

// attempt runs one transaction.
func (s *slice) attempt(ctx context.Context, members []*member) ([]inbox.Outcome, error) {
	events := make([]inbox.Event, len(members))
	for i, m := range members {
		events[i] = inbox.Event{
			Consumer: s.consumer.name, ID: m.id, Delivery: m.Delivery, HasDelivery: true, Payload: m.Message.Payload, Headers: m.Message.Metadata,
		}
		if m.Row != nil {
			events[i].Replayed, events[i].Claim = true, m.Row.Claim
		}
	}
	return s.store.OnceAll(ctx, events, inbox.Limits{HandlerTimeout: s.config.HandlerTimeout}, func(ctx context.Context, tx *sql.Tx, fresh []int) error {
		if s.starting {
			s.count(s.partition, len(fresh))
			return errFirstEvents
		}
		var route *slicing.Route
		items := make([]any, 0, len(fresh))
		for _, i := range fresh {
			if m := members[i]; m.route != nil {
				route, items = m.route, append(items, m.item)
			}
		}
		if route == nil {
			return nil
		}
		handler := &carried.ScopeOf(ctx).Handler
		handler.Logger, handler.Join = s.router.logger, s.config.JoinTransactions
		return route.Handle(ctx, tx, items)
	})
}

// committed acknowledges members and calls their hooks.
func (s *slice) committed(members []*member, outcomes []inbox.Outcome) {
	applied := 0
	for i, m := range members {
		m.Fate = slicing.Handled
		if outcomes[i] == inbox.Applied {
			applied++
			s.report(m, "applied", "OnApplied", s.config.OnApplied)
		} else {
			s.report(m, "duplicate", "OnDuplicate", s.config.OnDuplicate)
		}
	}
	s.count(s.partition, applied)
}

func (s *slice) report(m *member, outcome, name string, hook func(string, *message.Message)) {
	if m.outcome = outcome; hook != nil {
		guard.Hook(s.router.logger, name, logkeys.Consumed(s.consumer.name, s.topic, m.id, m.Message.Metadata), func() { hook(s.consumer.name, m.Message) })
	}
}

// trace begins a step for the delivery of each member.
func (s *slice) trace(members []*member) (end func()) {
	step := event.Step{Kind: event.StepDeliver, Topic: s.topic, Consumer: s.consumer.name, System: "kafka"}
	for _, m := range members {
		m.step = guard.StartStep(s.router.logger, s.config.Tracer, step, m.Message)
	}
	return func() {
		for _, m := range members {
			if m.step.Recorded() {
				m.step.End(event.StepResult{Outcome: m.outcome})
			}
		}
	}
}

func stopping(ctx context.Context) bool {
	select {
	case <-event.Stopping(ctx):
		return true
	default:
		return ctx.Err() != nil
	}
}
