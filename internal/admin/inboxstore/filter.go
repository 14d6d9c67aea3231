package inboxstore

import (
	"cmp"
	"context"
	_ "embed"
	"slices"
	"strings"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/admin/admintype"
	public "github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/errorpattern"
	"github.com/millrace-go/millrace/internal/base/kind"
	"github.com/millrace-go/millrace/internal/consumer/errortext"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/inbox"
)

var (
	//go:embed sql/filter.sql
	filterSQL string
	//go:embed sql/errors.sql
	errorsSQL string
)

// complete sets the defaults of a filter, and validates it.
func complete(f *admintype.Filter) error {
	f.State = cmp.Or(f.State, inbox.StateDead)
	f.Limit = cmp.Or(f.Limit, 100)
	return kind.Invalid.Mark(f.Validate())
}

// summarize runs a statement that takes the parameters of filter.sql and a limit.
func summarize[T any](ctx context.Context, s *Store, template string, filter admintype.Filter, columns func(*T) []any) ([]T, error) {
	if err := complete(&filter); err != nil {
		return nil, err
	}
	return postgres.Collect(ctx, s.db, columns, s.filtered(template, filter.State), append(filterArguments(filter), filter.Limit)...)
}

// filterArguments returns $1 to $11, the parameters of filter.sql.
func filterArguments(f admintype.Filter) []any {
	var until, key any // nil becomes NULL, which matches everything
	if !f.Until.IsZero() {
		until = f.Until
	}
	if f.Key != "" {
		key = []byte(f.Key)
	}
	patterns := []string{} // for LIKE; errortext.Like escapes a text, and turns each "…" into %
	if f.Error != "" {
		patterns = append(patterns, "%"+errortext.Like(f.Error)+"%")
	}
	if f.Pattern != "" {
		patterns = append(patterns, errortext.Like(f.Pattern))
	}
	typeAndTenant := pq.Array([]string{f.EventType, f.Tenant})
	return []any{
		f.Consumer, f.Topic, f.EventID, f.ErrorClass, f.Fingerprint, f.Owner, typeAndTenant, key, pq.Array(patterns), f.Since, until,
	}
}

// selectedStates returns the states of the rows that a value of Filter.State selects.
func selectedStates(state string) []string {
	if state == public.StateWaiting {
		return []string{inbox.StateParked, inbox.StateBlocked}
	}
	return []string{state}
}

// filtered returns the statement for a template that has {{filter}}, the conditions of filter.sql, and perhaps {{state}}. The
// states are written into the text, because a plan for a parameter could not use the partial index of a state.
func (s *Store) filtered(template, state string) string {
	var literals []string
	for _, one := range selectedStates(state) {
		literals = append(literals, pq.QuoteLiteral(one))
	}
	states := strings.Join(literals, ", ")
	return strings.NewReplacer("{{filter}}", "\n"+filterSQL, "{{state}}", states).Replace(s.SQL(template))
}

// Errors counts the distinct last errors of the selected events, the most frequent first. It tells "HTTP 503" from "HTTP 402", which
// have one fingerprint. It reads the error of every selected event.
func (s *Store) Errors(ctx context.Context, selection admintype.Selection) ([]admintype.ErrorCount, error) {
	if err := complete(&selection.Filter); err != nil {
		return nil, failed("errors", err)
	}
	counts, err := s.countErrors(ctx, s.filtered(errorsSQL, selection.Filter.State), selectionArguments(selection))
	return counts, failed("errors", err)
}

// countErrors counts the errors of each group by their pattern, the most frequent first. The statement must return consumer, topic,
// fingerprint and last error for each event.
func (s *Store) countErrors(ctx context.Context, statement string, args []any) ([]admintype.ErrorCount, error) {
	var (
		group admintype.ErrorCount // only Consumer, Topic and Fingerprint are set, so it can be the key of tallies
		text  string
	)
	tallies := map[admintype.ErrorCount]*errorpattern.Tally{} // a Tally merges texts that differ only in parts such as ids
	columns := []any{&group.Consumer, &group.Topic, &group.Fingerprint, &text}
	err := postgres.Each(ctx, s.db, statement, args, func(scan postgres.Scan) error {
		if err := scan(columns...); err != nil {
			return err
		}
		tally := tallies[group]
		if tally == nil {
			tally = &errorpattern.Tally{}
			tallies[group] = tally
		}
		tally.Add(text)
		return nil
	})
	if err != nil {
		return nil, err
	}
	counts := []admintype.ErrorCount{}
	for count, tally := range tallies {
		for pattern, n := range tally.Patterns() {
			count.Pattern, count.Count = pattern, n
			counts = append(counts, count)
		}
	}
	slices.SortFunc(counts, func(a, b admintype.ErrorCount) int {
		return cmp.Or(cmp.Compare(b.Count, a.Count), cmp.Compare(a.Pattern, b.Pattern),
			cmp.Compare(a.Consumer, b.Consumer), cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Fingerprint, b.Fingerprint))
	})
	return counts, nil
}

// Errors returns the group's part of a result of Store.Errors.
func (g Group) Errors(counts []admintype.ErrorCount) []admintype.ErrorCount {
	own := []admintype.ErrorCount{}
	for _, c := range counts {
		if c.Fingerprint == g.Fingerprint && c.Consumer == g.Consumer && c.Topic == g.Topic {
			own = append(own, c)
		}
	}
	return own
}
