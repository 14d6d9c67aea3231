package poison

import (
	"cmp"
	"context"
	_ "embed"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/header"
)

var (
	//go:embed sql/privileges.sql
	privilegesSQL string
	//go:embed sql/copies.sql
	copiesSQL string
	//go:embed sql/results.sql
	resultsSQL string
	//go:embed sql/named_refills.sql
	namedRefillsSQL string
)

// derivedSQL reads the whole table, which has rows only for poison messages with derived ids.
const derivedSQL = `select original, id_prefix from {{schema}}.outbox_copy where original = any($1::text[])`

// Read returns those of the events that have poison messages, by event_id. It leaves out what the role may not read: without an
// operator's privileges, it finds no Results.
func Read(ctx context.Context, db postgres.Querier, schema string, ids ...string) (map[string]Event, error) {
	ids = slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return !postgres.IsText(id) })
	if len(ids) == 0 {
		return nil, nil
	}
	r, err := newReader(ctx, db, schema)
	if err == nil {
		err = r.read(ctx, ids)
	}
	if err != nil {
		return nil, fmt.Errorf("read poison messages: %w", err)
	}
	return r.events, nil
}

// reader collects the events of one reading.
type reader struct {
	db     postgres.Querier
	schema string
	events map[string]Event

	seesCopies, seesDerived, seesRefills bool
}

func newReader(ctx context.Context, db postgres.Querier, schema string) (*reader, error) {
	r := &reader{db: db, schema: cmp.Or(schema, postgres.DefaultSchema), events: map[string]Event{}}
	err := postgres.QueryRow(ctx, db, postgres.Statement(privilegesSQL, r.schema)).Scan(&r.seesCopies, &r.seesDerived, &r.seesRefills)
	return r, err
}

func (r *reader) read(ctx context.Context, ids []string) error {
	if !r.seesCopies {
		return nil
	}
	if err := r.readCopies(ctx, slices.Compact(slices.Sorted(slices.Values(ids)))); err != nil {
		return err
	}
	if !r.seesRefills || len(r.events) == 0 {
		return nil
	}
	found := pq.StringArray(slices.Collect(maps.Keys(r.events)))
	if err := r.readResults(ctx, found); err != nil {
		return err
	}
	if err := r.markConsumed(ctx); err != nil {
		return err
	}
	return r.readNamedRefills(ctx, found)
}

func (r *reader) readCopies(ctx context.Context, ids pq.StringArray) error {
	originals, prefixes, err := r.prefixes(ctx, ids)
	if err != nil {
		return err
	}
	type row struct {
		Copy
		original string
	}
	rows, err := collect(ctx, r, func(c *row) []any {
		return []any{&c.original, &c.ID, &c.at, &c.topic, &c.failedOn, &c.Handler, &c.isPoison, &c.subscriber}
	}, copiesSQL, originals, prefixes)
	for _, c := range rows {
		c.derived = header.IDPrefix(c.ID) != header.CopyPrefix(c.original)
		e := r.events[c.original]
		e.copies = append(e.copies, c.Copy)
		r.events[c.original] = e
	}
	return err
}

// prefixes returns the starts of the ids of the events' poison messages, and the event of each.
func (r *reader) prefixes(ctx context.Context, ids pq.StringArray) (originals, prefixes pq.StringArray, err error) {
	for _, id := range ids {
		originals = append(originals, id)
		prefixes = append(prefixes, header.CopyPrefix(id))
	}
	if !r.seesDerived {
		return originals, prefixes, nil
	}
	type row struct{ original, prefix string }
	rows, err := postgres.Collect(ctx, r.db, func(d *row) []any { return []any{&d.original, &d.prefix} }, postgres.Statement(derivedSQL, r.schema), ids)
	for _, d := range rows {
		originals = append(originals, d.original)
		prefixes = append(prefixes, d.prefix)
	}
	return originals, prefixes, err
}

// inboxRow is a Result with its event_id.
type inboxRow struct {
	Result
	id string
}

func (r *reader) inboxRows(ctx context.Context, ids pq.StringArray) ([]inboxRow, error) {
	return collect(ctx, r, func(i *inboxRow) []any {
		return []any{&i.id, &i.Consumer, &i.Topic, &i.done, &i.written, &i.changed, &i.handledBefore}
	}, resultsSQL, ids)
}

func (r *reader) readResults(ctx context.Context, ids pq.StringArray) error {
	rows, err := r.inboxRows(ctx, ids)
	for _, i := range rows {
		e := r.events[i.id]
		e.Results = append(e.Results, i.Result)
		r.events[i.id] = e
	}
	return err
}

// markConsumed notes which poison messages have reached a consumer of their own topic.
func (r *reader) markConsumed(ctx context.Context) error {
	copies := map[string]*Copy{} // by id
	for _, e := range r.events {
		for n := range e.copies {
			copies[e.copies[n].ID] = &e.copies[n]
		}
	}
	rows, err := r.inboxRows(ctx, slices.Collect(maps.Keys(copies)))
	for _, i := range rows {
		copies[i.id].consumed = true
	}
	return err
}

// readNamedRefills is needed only for events whose failed consumer is in doubt.
func (r *reader) readNamedRefills(ctx context.Context, ids pq.StringArray) error {
	var subjects pq.StringArray
	for _, e := range r.events {
		for _, result := range e.Results {
			subject := result.Consumer + "/" + result.Topic
			if e.ConsumerInDoubt() && result.handledBefore != nil && !slices.Contains(subjects, subject) {
				subjects = append(subjects, subject)
			}
		}
	}
	if len(subjects) == 0 {
		return nil
	}
	type row struct {
		id, consumer string
		at           time.Time
	}
	rows, err := collect(ctx, r, func(a *row) []any { return []any{&a.id, &a.consumer, &a.at} }, namedRefillsSQL, subjects, ids)
	for _, refill := range rows {
		results := r.events[refill.id].Results
		if n := slices.IndexFunc(results, func(result Result) bool { return result.Consumer == refill.consumer }); n >= 0 {
			results[n].namedRefills = append(results[n].namedRefills, refill.at)
		}
	}
	return err
}

func collect[T any](ctx context.Context, r *reader, places func(*T) []any, statement string, arguments ...any) ([]T, error) {
	return postgres.CollectPlanned(ctx, r.db, postgres.IndexScans, places, postgres.Statement(statement, r.schema), arguments...)
}
