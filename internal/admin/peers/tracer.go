package peers

import (
	"context"
	"time"

	"github.com/millrace-go/millrace/internal/admin/inspection"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

// These limit the search for a UUID, because a script that waits for an event asks for an unknown id again and again.
const (
	uuidSteps = 10
	// UUIDTimeout limits it in Kafka.
	UUIDTimeout = 3 * time.Second
)

// Tracer traces the event that a person names.
type Tracer struct {
	inspection.Source

	Survey  *Survey // nil = only the own database
	Follows bool    // also without a Survey, add the events that follow from the traced one
}

// Traced is the result of a Tracer. It has no steps if the text stands for no written event.
type Traced struct {
	Trace

	Meaning     inspection.Meaning `json:"-"` // of a text that is no id
	Unexplained error              `json:"-"` // the role may read the history, but not why the event waits
}

// Trace takes an event's id, or whatever an inspection.Resolver takes.
func (t Tracer) Trace(ctx context.Context, text string) (Traced, error) {
	r, err := t.read(ctx, text)
	if err != nil || len(r.Steps) > 0 {
		return r, err
	}
	resolver := inspection.Resolver{Source: t.Source, Timeout: UUIDTimeout, Steps: uuidSteps}
	if t.Survey != nil {
		resolver.Starting = t.Survey.Starting
	}
	meaning, err := resolver.Resolve(ctx, text)
	if err == nil && len(meaning.IDs) > 0 {
		r, err = t.read(ctx, meaning.IDs[0])
	}
	r.Meaning = meaning
	return r, err
}

func (t Tracer) read(ctx context.Context, id string) (r Traced, err error) {
	if r.History, err = inspection.ReadHistory(ctx, t.DB, t.Schema, id); err != nil {
		return r, err
	}
	if err = r.Explain(ctx, t.DB, t.Schema); postgres.State(err) == postgres.InsufficientPrivilege {
		r.Unexplained, err = err, nil
	}
	switch {
	case err != nil:
	case t.Survey != nil:
		r.Trace, err = t.Survey.Follow(ctx, r.History)
		for _, e := range r.Followed {
			if e.From == id && e.Corrects != id {
				r.Caused = append(r.Caused, e.ID)
			}
		}
	case t.Follows && len(r.Steps) > 0:
		err = t.followAlone(ctx, &r.Trace)
	}
	return r, err
}

// followAlone adds the events that follow from a known event in the own database.
func (t Tracer) followAlone(ctx context.Context, r *Trace) (err error) {
	r.Caused, err = inspection.Search{DB: t.DB, Schema: t.Schema}.Caused(ctx, r.EventID, MaxFollowed)
	if err != nil || len(r.Caused) == 0 {
		return err
	}
	alone := Survey{all: []*Contact{{DB: t.DB, Schema: t.Schema}}}
	way, err := alone.Follow(ctx, r.History)
	r.Followed, r.Truncated = way.Followed, way.Truncated
	return err
}
