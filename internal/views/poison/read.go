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
	//go:embed sql/rights.sql
	rightsSQL string
	//go:embed sql/copies.sql
	copiesSQL string
	//go:embed sql/results.sql
	resultsSQL string
	//go:embed sql/named_refills.sql
	namedRefillsSQL string
)

const derivedSQL = `select original, id_prefix from {{schema}}.outbox_copy where original = any($1::text[])`

// Read returns those of the events that have poison copies, by event_id. It leaves out what the role may not read: without an
// operator's rights, it finds no Results.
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
	err := postgres.QueryRow(ctx, db, postgres.Statement(rightsSQL, r.schema)).Scan(&r.seesCopies, &r.seesDerived, &r.seesRefills)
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
	return r.readNamedRefills(ctx, found)
}

func (r *reader) readCopies(ctx context.Context, ids pq.StringArray) error {
	originals, prefixes, err := r.prefixes(ctx, ids)
	if err != nil {
		return err
	}
	return r.each(ctx, copiesSQL, []any{originals, prefixes}, func(scan postgres.Scan) error {
		var original string
		var c Copy
		if err := scan(&original, &c.ID, &c.at, &c.topic, &c.failedOn, &c.Handler, &c.isPoison); err != nil {
			return err
		}
		c.derived = header.IDPrefix(c.ID) != header.CopyPrefix(original)
		e := r.events[original]
		e.copies = append(e.copies, c)
		r.events[original] = e
		return nil
	})
}

// prefixes returns the starts of the ids of the events' copies, and the event of each.
func (r *reader) prefixes(ctx context.Context, ids pq.StringArray) (originals, prefixes pq.StringArray, err error) {
	for _, id := range ids {
		originals = append(originals, id)
		prefixes = append(prefixes, header.CopyPrefix(id))
	}
	if !r.seesDerived {
		return originals, prefixes, nil
	}
	err = r.each(ctx, derivedSQL, []any{ids}, func(scan postgres.Scan) error {
		var original, prefix string
		if err := scan(&original, &prefix); err != nil {
			return err
		}
		originals = append(originals, original)
		prefixes = append(prefixes, prefix)
		return nil
	})
	return originals, prefixes, err
}

func (r *reader) readResults(ctx context.Context, ids pq.StringArray) error {
	return r.each(ctx, resultsSQL, []any{ids}, func(scan postgres.Scan) error {
		var id string
		var row Result
		if err := scan(&id, &row.Consumer, &row.Topic, &row.done, &row.written, &row.changed, &row.handledBefore); err != nil {
			return err
		}
		e := r.events[id]
		e.Results = append(e.Results, row)
		r.events[id] = e
		return nil
	})
}

// readNamedRefills is needed only for events that several consumers have.
func (r *reader) readNamedRefills(ctx context.Context, ids pq.StringArray) error {
	subjects := map[string]bool{}
	for _, e := range r.events {
		for _, row := range e.Results {
			if len(e.Results) > 1 && row.handledBefore != nil {
				subjects[row.Consumer+"/"+row.Topic] = true
			}
		}
	}
	if len(subjects) == 0 {
		return nil
	}
	arguments := []any{pq.StringArray(slices.Collect(maps.Keys(subjects))), ids}
	return r.each(ctx, namedRefillsSQL, arguments, func(scan postgres.Scan) error {
		var id, consumer string
		var at time.Time
		if err := scan(&id, &consumer, &at); err != nil {
			return err
		}
		rows := r.events[id].Results
		if n := slices.IndexFunc(rows, func(row Result) bool { return row.Consumer == consumer }); n >= 0 {
			rows[n].namedRefills = append(rows[n].namedRefills, at)
		}
		return nil
	})
}

func (r *reader) each(ctx context.Context, statement string, arguments []any, row func(postgres.Scan) error) error {
	return postgres.Each(ctx, r.db, postgres.Statement(statement, r.schema), arguments, row)
}
