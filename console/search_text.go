package console

// This file finds the events that a text can mean.

import (
	"cmp"
	"context"
	"math"
	"regexp"
	"slices"
	"strings"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/admin/inspection"
	"github.com/millrace-go/millrace/internal/format/prose"
	"github.com/millrace-go/millrace/internal/format/usertext"
)

// tracePattern matches a trace id, alone or in a W3C traceparent.
var tracePattern = regexp.MustCompile(`^(?:[0-9a-f]{2}-)?([0-9a-f]{32})(?:-[0-9a-f]{16}-[0-9a-f]{2})?$`)

// searcher is one search.
type searcher struct {
	*reader
	page   *searchPage
	text   string
	before int64
}

func (s searcher) list(ctx context.Context, by string) []string {
	if by == "discarded" {
		s.page.Heading = "Discarded events, the latest first"
		ids := s.ids(func(find inspection.Search) ([]string, error) { return find.Discarded(ctx, pageRows) })
		if len(ids) == pageRows {
			s.page.More = s.command("--discarded")
		}
		return ids
	}
	var ids pq.StringArray
	var next int64
	s.page.Heading, s.page.Notes = "Recent events", s.unlisted(ctx)
	s.Row(ctx, s.File("search_recent"), []any{s.before, pageRows}, &ids, &next)
	if next > 0 {
		s.page.Next = link("search", "after", next)
	}
	return ids
}

// cluesOf returns what a text can be, besides an id. A search would reveal a hidden header, or a hidden key.
func cluesOf(p *page, text, by string) (clues inspection.Clues) {
	if match := tracePattern.FindStringSubmatch(strings.ToLower(text)); match != nil && (by == "" || by == "trace") {
		clues.Trace = match[1]
	}
	if p.Contents && (by == "" || by == "trace" || by == "correlation") {
		clues.Correlation, clues.UUID = text, text
	}
	if p.Contents && (by == "" || by == "key") {
		clues.Key = text
	}
	switch by {
	case "":
		clues.Aggregate = text
	case "cause":
		clues.Cause = text
	}
	return clues
}

func (s searcher) find(ctx context.Context, by string, p *page) (ids []string) {
	clues := cluesOf(p, s.text, by)
	wanted := inspection.Headers{Trace: clues.Trace, Correlation: clues.Correlation, Cause: clues.Cause, UUID: clues.UUID}
	switch by {
	case "":
		if ids = s.aggregateEvents(ctx, s.text); len(ids) >= pageRows {
			s.page.More = s.command("--aggregate " + usertext.ShellWord(s.text))
		}
		ids = append(ids, s.text, p.Query.Get("q"), strings.ToLower(s.text))
	case "id":
		ids = s.starting(ctx)
	case "cause":
		s.page.Heading = "Events caused by “" + s.text + "”"
		if s.before == math.MaxInt64 {
			ids = s.ids(func(find inspection.Search) ([]string, error) { return find.Caused(ctx, s.text, pageRows) })
		}
	}
	var next int64
	if clues.Key != "" {
		var found pq.StringArray
		s.Row(ctx, s.File("search_key"), []any{s.text, s.before, pageRows}, &found, &next)
		ids = append(ids, found...)
		s.continueAt(next, "key")
	}
	if clues != (inspection.Clues{}) && s.before == math.MaxInt64 {
		clues.Own = true // the steps through the outbox may reach an old dead letter only after many clicks
		ids = append(ids, s.failed(ctx, clues, s.only)...)
	}
	if wanted != (inspection.Headers{}) {
		wanted.Tenant, wanted.Key, wanted.Type = s.only.Tenant, s.only.Key, s.only.Type
		ids = append(ids, s.ids(func(find inspection.Search) (found []string, err error) {
			found, next, err = find.Having(ctx, wanted, s.before, pageRows)
			return found, err
		})...)
		if wanted.Trace != "" {
			by = "trace"
		}
		s.continueAt(next, cmp.Or(by, "correlation"))
	}
	return ids
}

func (s searcher) continueAt(next int64, by string) {
	if next > 0 {
		s.page.Stepped = true
		s.page.Further = append(s.page.Further, offer{"Search older events by " + by, s.link("by", by, "after", next)})
	}
}

// link returns the address of a search with the same text and filters.
func (s searcher) link(pairs ...any) string {
	return link("search", append(pairs, "q", s.text, "tenant", s.only.Tenant, "key", s.only.Key, "type", s.only.Type)...)
}

// command returns the command that lists more of a search, with the same filters.
func (s searcher) command(search string) string {
	for pair := range slices.Chunk([]string{"tenant", s.only.Tenant, "key", s.only.Key, "type", s.only.Type}, 2) {
		if pair[1] != "" {
			search += " --" + pair[0] + " " + usertext.ShellWord(pair[1])
		}
	}
	return "millrace event search --limit 10000 " + search
}

// matchesUnfiltered reports whether the search finds an event without its filters.
func (s searcher) matchesUnfiltered(ctx context.Context, p *page) bool {
	s.reader, s.page = &reader{Reader: s.Reader}, &searchPage{}
	return len(s.describe(ctx, s.find(ctx, "", p), false)) > 0
}

func startingWith(events int, text string) string {
	return prose.Count(events, "event") + " whose id starts with “" + text + "”"
}

// addStarting shows the ids that start with the text, unless the text has another meaning. Then it only offers them, because every
// short number is the start of some random ids.
func (s searcher) addStarting(ctx context.Context, meansMore bool) {
	more := s.page.More
	switch ids := s.starting(ctx); {
	case !meansMore:
		if s.page.Events = s.describe(ctx, ids, true); len(s.page.Events) > 0 {
			s.page.Heading = startingWith(len(s.page.Events), s.text)
		}
	case slices.ContainsFunc(ids, func(id string) bool {
		return !slices.ContainsFunc(s.page.Events, func(e foundEvent) bool { return e.ID == id })
	}):
		s.page.More, s.page.Further = more, append(s.page.Further, offer{"Show ids that start so", s.link("by", "id")})
	}
}

func (s searcher) starting(ctx context.Context) (ids []string) {
	for _, text := range slices.Compact([]string{s.text, strings.ToLower(s.text)}) {
		if ids = s.ids(func(find inspection.Search) ([]string, error) { return find.Starting(ctx, text, pageRows) }); len(ids) == pageRows {
			s.page.More = s.command("--id " + usertext.ShellWord(text))
		}
		if len(ids) > 0 {
			break
		}
	}
	return ids
}

// searchTimers finds the timers that match a search of events. meant says whether the text names a timer, even one that the filters
// leave out.
func (c *console) searchTimers(ctx context.Context, p *page, text, by string, only inspection.Headers) (found foundTimers, meant bool, err error) {
	search := inspection.Timers{Clues: cluesOf(p, text, by), Filter: customerFilter(only)}
	switch by {
	case "":
		search.EventID = text
	case "id":
		search.IDStart = text
	}
	hasClue, filtered := search.Clues != inspection.Clues{} || search.EventID+search.IDStart != "", only != inspection.Headers{}
	if by == "discarded" || !hasClue && (text != "" || !filtered) {
		return found, false, nil
	}
	if found, err = c.findTimers(ctx, p.Query, search); err != nil || len(found.Timers) > 0 || !hasClue || !filtered {
		return found, len(found.Timers) > 0, err
	}
	search.Filter = inspection.Filter{}
	unfiltered, err := c.findTimers(ctx, p.Query, search)
	return found, len(unfiltered.Timers) > 0, err
}
