package inspection

// This file finds the one event that a person means by a text that is no event's id.

import (
	"context"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/internal/admin/calls"
	"github.com/millrace-go/millrace/internal/admin/stuck"
	"github.com/millrace-go/millrace/internal/admin/timers"
	"github.com/millrace-go/millrace/internal/base/kind"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

// ShortID matches a text that can be short for a UUID. Other ids have no short form: a script that asks for "order-1" must not get
// "order-10".
var ShortID = regexp.MustCompile(`^[0-9a-fA-F-]{8,35}$`)

// ShownIDs is how many of the ids that a text can mean an error names.
const ShownIDs = 5

// Resolver finds the event that a text stands for. Use it only after the text has failed as a whole id.
type Resolver struct {
	Messages

	// Steps is how many steps of the outbox it reads for a message's UUID. With 0 it tries no UUID at all, as for a person who may not
	// see headers.
	Steps int
	// Starting lists ids of outbox and inbox. By default, it reads only DB.
	Starting func(ctx context.Context, text string, limit int) ([]string, error)
}

// Meaning is what a text stands for.
type Meaning struct {
	Longer Completions
	Timer  *timers.Timer // that has yet to write the event
	Lookup Lookup        // of the text as a message's UUID
	IDs    []string      // of the events that the text stands for, the oldest first; later ones are usually duplicates
}

// Resolve tries the start of an id, then the id of a timer's event, and then a message's UUID: in the outbox, among the failed events,
// and in Kafka.
func (r Resolver) Resolve(ctx context.Context, text string) (m Meaning, err error) {
	if text == "" || !postgres.IsText(text) {
		return m, nil
	}
	longer, err := r.Complete(ctx, text)
	if err != nil {
		return m, err
	}
	if m.Longer = longer[0]; m.Longer.Whole() != "" {
		m.IDs = m.Longer.ids
		return m, nil
	}
	found, timersErr := Query{Source: r.Source, Clues: Clues{ID: text}, Limit: 1, Timeout: GuessTimers}.Timers(ctx)
	if len(found.Timers) > 0 {
		m.Timer = &found.Timers[0]
	}
	if err = unlessForbidden(timersErr); err != nil || m.Timer != nil || r.Steps == 0 { // a trace needs no privilege on timers
		return m, err
	}
	m.IDs, _, err = r.search().having(ctx, Clues{UUID: text}, Filter{}, math.MaxInt64, maxCandidates, r.Steps)
	if slices.Reverse(m.IDs); err == nil && len(m.IDs) == 0 {
		m.Lookup, err = r.Find(ctx, text)
		m.IDs = m.Lookup.IDs[text]
	}
	if timersErr != nil {
		m.Lookup.Notes = append(m.Lookup.Notes, "warning: cannot search the timers too: "+timersErr.Error())
	}
	return m, err
}

// Completions are the first ids that begin with a text, in order.
type Completions struct {
	Text string
	ids  []string
}

// Complete returns the Completions of each text.
func (r Resolver) Complete(ctx context.Context, texts ...string) (all []Completions, err error) {
	var others []string
	if slices.ContainsFunc(texts, ShortID.MatchString) {
		if others, err = r.withoutRows(ctx); err != nil {
			return nil, err
		}
	}
	if r.Starting == nil {
		r.Starting = r.search().Starting
	}
	for _, text := range texts {
		var ids []string
		if text != "" && postgres.IsText(text) {
			if ids, err = r.Starting(ctx, text, ShownIDs); err != nil {
				return nil, err
			}
		}
		ids = append(ids, slices.DeleteFunc(slices.Clone(others), func(id string) bool { return !strings.HasPrefix(id, text) })...)
		ids = slices.Compact(slices.Sorted(slices.Values(ids)))
		if len(ids) > 0 && ids[0] == text { // a whole id never means another event
			ids = nil
		}
		all = append(all, Completions{text, ids[:min(len(ids), ShownIDs)]})
	}
	return all, nil
}

// withoutRows lists the events that are stuck or have a call with an unknown outcome. If another service has written such an event,
// neither outbox nor inbox may have it.
func (r Resolver) withoutRows(ctx context.Context) (ids []string, err error) {
	notes, err := stuck.Visible(ctx, r.DB, r.Schema, stuck.Filter{})
	if err != nil {
		return nil, err
	}
	for _, note := range notes {
		ids = append(ids, note.EventID)
	}
	unknown, err := calls.List(ctx, r.DB, r.Schema, calls.Filter{}, admintype.MaxSelection)
	for _, call := range unknown {
		ids = append(ids, call.EventID)
	}
	return ids, err
}

// Whole returns the id that the text is short for, or "".
func (c Completions) Whole() string {
	if len(c.ids) == 1 && ShortID.MatchString(c.Text) && uuid.Validate(c.ids[0]) == nil {
		return c.ids[0]
	}
	return ""
}

// Several reports whether more than one id starts with the text.
func (c Completions) Several() bool { return len(c.ids) > 1 }

// Err returns an error of the kind NotFound that names the longer ids, or nil if there are none.
func (c Completions) Err() error {
	switch {
	case len(c.ids) == 0:
		return nil
	case c.Several():
		return kind.NotFound.Mark(fmt.Errorf("%q is the start of several event ids, such as %q. Give the whole id", c.Text, c.ids))
	}
	return kind.NotFound.Mark(fmt.Errorf("event %q: not found. Ids that start so: %q", c.Text, c.ids))
}
