package console

import (
	"context"
	"database/sql"
	"math"
	"regexp"
	"strings"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/inspect"
)

// tracePattern matches a trace id, alone or in a W3C traceparent.
var tracePattern = regexp.MustCompile(`^(?:[0-9a-f]{2}-)?([0-9a-f]{32})(?:-[0-9a-f]{16}-[0-9a-f]{2})?$`)

type searchPage struct {
	Events []foundEvent
	Older  []olderSearch
	More   string // the command that lists all events of an aggregate that has more
}

// olderSearch continues a search by key or trace, which reads only a part of the outbox at a time.
type olderSearch struct{ By, Link string }

type foundEvent struct {
	ID, Topic, Type, Aggregate, State string
	Version                           int64
	At                                time.Time
	Consumers, States                 pq.StringArray
}

// DeadLetterRecord reports whether the event is the copy of a failed event for its dead-letter topic.
func (e foundEvent) DeadLetterRecord() bool { return strings.HasPrefix(e.ID, "dlq:") }

func (c *console) search(ctx context.Context, p *page) error {
	var v searchPage
	p.Data = &v
	text, only := p.filter("q"), p.filter("by")
	before, err := p.after(math.MaxInt64)
	if err != nil || text == "" {
		return err
	}
	var trace string
	if match := tracePattern.FindStringSubmatch(strings.ToLower(text)); match != nil {
		trace = match[1]
	}
	key := sql.NullString{String: text, Valid: p.Contents} // a search would reveal a hidden key
	err = c.read(ctx, func(r *reader) {
		var ids []string
		scan := func(by, value string) {
			var found pq.StringArray
			var next int64
			r.row(ctx, r.file("search_"+by), []any{value, before, pageRows}, &found, &next)
			ids = append(ids, found...)
			if next > 0 {
				v.Older = append(v.Older, olderSearch{by, link("search", "q", text, "by", by, "after", next)})
			}
		}
		if only == "" {
			if ids = r.aggregateEvents(ctx, text); len(ids) >= pageRows {
				v.More = "millrace event search --limit 10000 --aggregate " + shellWord(text)
			}
			ids = append(ids, text, p.Query.Get("q"), strings.ToLower(text))
			ids = append(ids, rows(ctx, r, r.file("search_dead"), column[string], text, key, trace, pageRows)...)
		}
		if key.Valid && only != "trace" {
			scan("key", text)
		}
		if trace != "" && only != "key" {
			scan("trace", trace)
		}
		v.Events = rows(ctx, r, r.file("search_results"), func(e *foundEvent) []any {
			return []any{&e.ID, &e.Topic, &e.Type, &e.Aggregate, &e.Version, &e.At, &e.State, &e.Consumers, &e.States}
		}, pq.Array(ids))
	})
	if len(v.Events) == 1 && strings.EqualFold(v.Events[0].ID, text) {
		p.redirect = link("event", "id", v.Events[0].ID)
	}
	return err
}

// aggregateEvents returns the newest events of an aggregate, given as ID or TYPE/ID. An id may itself contain a slash.
func (r *reader) aggregateEvents(ctx context.Context, text string) []string {
	find := func(types []string, id string) []string {
		return rows(ctx, r, inspect.AggregateEventsSQL, func(eventID *string) []any {
			var unused any
			return []any{&unused, eventID, &unused, &unused, &unused, &unused, &unused, &unused}
		}, "", "", time.Time{}, r.now.AddDate(100, 0, 0), "{}", pq.Array(types), id, pageRows)
	}
	types := rows(ctx, r, inspect.AggregateNamesSQL, column[string], text)
	for n := range types {
		types[n] = strings.TrimSuffix(types[n], "/"+text)
	}
	ids := find(types, text)
	if aggregateType, id, ok := strings.Cut(text, "/"); ok {
		ids = append(ids, find([]string{aggregateType}, id)...)
	}
	return ids
}
