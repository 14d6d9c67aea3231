package inspection

// This file answers a search whose conditions are known. guess.go answers one for a text that can mean anything.

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/prose"
	"github.com/millrace-go/millrace/kafka"
)

var (
	//go:embed sql/event_search.sql
	newestEventsSQL string
	//go:embed sql/event_search_aggregate.sql
	aggregateEventsSQL string
	//go:embed sql/search_key.sql
	searchKeySQL string
)

// maxCandidates is how many events a clue passes on to the other conditions of Find.
const maxCandidates = 20_000

// Source is where a search reads.
type Source struct {
	DB     *sql.DB
	Schema string
	Kafka  func() (kafka.Connection, error) // called only if a topic must be read; without brokers, a result names the topics that it lacks
}

// Given returns the Kafka of a Source whose connection is at hand.
func Given(c kafka.Connection) func() (kafka.Connection, error) {
	return func() (kafka.Connection, error) { return c, nil }
}

func (s Source) search() Search { return Search{DB: s.DB, Schema: s.Schema} }

// Query is one search for events or timers.
type Query struct {
	Source

	Clues     Clues
	Discarded bool   // only events that an operator has given up, whatever the Clues are
	Text      string // in the payload; no error has it
	Filter    Filter
	Limit     int // one record of a topic can exceed it

	Scan     int           // how many events of each shard Find reads, if it has no clue and no Text
	Timeout  time.Duration // no further step through payloads, topics or timers begins after it
	Progress func(Found)   // if set, it is called after each such step

	// These continue an earlier search. Their zero values begin one.
	From       string // the Next of Find
	Below      int64  // a position that Guess has named
	TimersFrom int64  // the Next of Timers
}

// Found is the result of a search.
type Found struct {
	Events   []Event // the newest first
	More     bool    // a limit has left out events that Next does not lead to
	Warnings []string

	Next    string     // where to continue, or "" if everything was read
	Reached *time.Time // every later event was read; nil until the failed events are read, and at the end
	Scanned *time.Time // the same for Scan

	InTopics   bool // the search has come to the topics, and Reached is about them
	Unsearched Unsearched
	Foreign    []string // ForeignTopics, which this kind of search does not read

	NoAggregate bool // neither the outbox nor a failed event has the aggregate, whatever the Filter is
}

// Find takes one kind of clue. It reads the database, and then ForeignTopics for a Text, a UUID or a topic. With an error and a Next, it
// still returns the result of the finished steps.
func (q Query) Find(ctx context.Context) (found Found, err error) {
	switch {
	case q.From != "" && (q.Clues.UUID != "" || q.Text == ""):
		found, err = q.continueInTopics(ctx)
	case q.Text != "" && q.Clues == Clues{} && !q.Discarded:
		found, err = q.inPayloads(ctx)
	default:
		found, err = q.inDatabase(ctx)
	}
	ctx, cancel := postgres.Settling(ctx) // an interrupted search has a result too
	defer cancel()
	if err := q.search().markPoisoned(ctx, found.Events); err != nil {
		found.Warnings = append(found.Warnings, "cannot tell which events are poisoned: "+err.Error())
	}
	return found, err
}

// gathering is one run of a Query in the database.
type gathering struct {
	Query

	in    Search
	whole bool // read the whole outbox for a header, and not only one step
	found Found

	nextKey, nextHeaders int64 // where those steps continue, or 0
}

func (q Query) inDatabase(ctx context.Context) (Found, error) {
	g, c := &gathering{Query: q, in: q.search(), whole: true}, q.Clues
	read := g.amongCandidates
	switch {
	case c == Clues{} && !q.Discarded:
		read = g.amongNewest
	case c.Aggregate != "" && q.Text == "":
		read = g.ofAggregate
	}
	events, err := read(ctx)
	if err != nil {
		return Found{}, err
	}
	found := g.found
	found.Events, found.More = events[:min(len(events), q.Limit)], found.More || len(events) > q.Limit
	// A role that may not read the inbox finds nothing there, and the result already has a warning.
	if found.NoAggregate = found.NoAggregate && len(events) == 0; found.NoAggregate {
		failed, _, err := g.in.Failed(ctx, c, Filter{}, 1)
		if unlessForbidden(err) != nil {
			return Found{}, err
		}
		found.NoAggregate = len(failed) == 0
	}
	topics, err := g.in.ForeignTopics(ctx, q.Filter.Topic)
	// A search of all topics could take the whole Timeout, so it needs a condition that asks for one.
	asksForTopic := c == Clues{} && !q.Discarded && q.Filter.Topic != "" && !slices.ContainsFunc(found.Events, Event.Own)
	if len(topics) > 0 && (c.UUID != "" || asksForTopic) {
		return q.throughTopics(found).run(ctx, topics, place{Part: inTopics}, true)
	}
	found.Foreign = topics
	return found, unlessForbidden(err)
}

// unlessForbidden drops the error of a statement for which the role lacks a privilege.
func unlessForbidden(err error) error {
	if postgres.State(err) == postgres.InsufficientPrivilege {
		return nil
	}
	return err
}

// amongNewest reads the newest Scan events of each shard.
func (g *gathering) amongNewest(ctx context.Context) ([]Event, error) {
	events, err := g.inOutbox(ctx, newestEventsSQL, g.Scan, g.Limit+1)
	if err != nil || !g.Filter.hasValue() { // a search without a value lists only the outbox
		return events, err
	}
	events, err = g.withReceived(ctx, events)
	slices.SortStableFunc(events, newestEventFirst)
	return events, err
}

func (g *gathering) ofAggregate(ctx context.Context) ([]Event, error) {
	events, err := g.aggregateInOutbox(ctx, g.Limit+1)
	if err == nil {
		events, err = g.withReceived(ctx, events)
	}
	slices.SortStableFunc(events, func(a, b Event) int { return cmp.Compare(b.Version, a.Version) })
	return events, err
}

// withReceived adds the failed events of other producers. It only warns if the role may not read them, because such a role can still
// search the outbox.
func (g *gathering) withReceived(ctx context.Context, own []Event) ([]Event, error) {
	var received []Event
	ids, err := g.failed(ctx, g.Clues, g.Limit+1)
	if len(ids) > 0 {
		received, err = g.in.Describe(ctx, ids, Filter{}, len(ids))
	}
	if postgres.State(err) == postgres.InsufficientPrivilege {
		g.found.Warnings, err = append(g.found.Warnings, "cannot search the inbox too: "+err.Error()), nil
	}
	return append(own, received...), err
}

func (g *gathering) failed(ctx context.Context, c Clues, limit int) ([]string, error) {
	ids, partial, err := g.in.Failed(ctx, c, g.Filter, limit)
	if partial {
		g.found.Warnings = append(g.found.Warnings,
			fmt.Sprintf(`the search reads only %s dead, parked and blocked events each. "dlq list" reads them all.`, prose.Number(maxFailed)))
	}
	return ids, err
}

// amongCandidates applies the other conditions to the events that the clue selects.
func (g *gathering) amongCandidates(ctx context.Context) ([]Event, error) {
	ids, err := g.candidates(ctx, maxCandidates)
	if uuid := g.Clues.UUID; err == nil && uuid != "" {
		var stored map[string][]string
		stored, err = Messages{Source: g.Source}.stored(ctx, uuid) // also discarded and corrected events
		ids = append(ids, stored[uuid]...)
	}
	g.found.More = len(ids) >= maxCandidates
	if err == nil && g.Text != "" {
		ids, err = g.Among(ctx, ids)
	}
	if err != nil {
		return nil, err
	}
	return g.in.Describe(ctx, ids, g.Filter, g.Limit+1)
}

// candidates returns the ids that the clues lead to, at most limit from each place. They need not exist, or meet the Filter.
// Without a clue, it looks for the tenant, key and type of the Filter.
func (g *gathering) candidates(ctx context.Context, limit int) (ids []string, err error) {
	c, isFirst, below := g.Clues, g.Below == 0, cmp.Or(g.Below, math.MaxInt64)
	add := func(more []string, failure error) { ids, err = append(ids, more...), failure }
	switch {
	case g.Discarded:
		add(collect[string](ctx, g.in, searchDiscardedSQL, limit))
	case c.IDStart != "":
		add(g.in.Starting(ctx, c.IDStart, limit))
	case c.Aggregate != "":
		events, failure := g.aggregateInOutbox(ctx, limit)
		add(idsOf(events), failure)
	}
	if g.found.More = len(ids) >= limit; g.Discarded || c.IDStart != "" {
		return ids, err
	}
	if c.ID != "" {
		ids = append(ids, c.ID)
	}
	if err == nil && c.Cause != "" && isFirst && !g.whole {
		add(g.in.Caused(ctx, c.Cause, limit))
	}
	if err == nil && c.Key != "" {
		var found []string
		found, g.nextKey, err = g.in.step(ctx, searchKeySQL, c.Key, below, limit)
		ids = append(ids, found...)
	}
	hasClue := c != Clues{}
	if err == nil && isFirst {
		c.Own = hasClue // the steps through the outbox may reach an old dead letter only after many clicks
		add(g.failed(ctx, c, limit))
	}
	if err == nil && (!hasClue || c.Trace+c.Correlation+c.Cause+c.UUID != "") {
		only, steps := g.Filter, 1
		if g.whole {
			only, steps = Filter{}, math.MaxInt
		}
		var found []string
		found, g.nextHeaders, err = g.in.having(ctx, c, only, below, limit, steps)
		ids = append(ids, found...)
	}
	return ids, err
}

// aggregateInOutbox reads the name as an id, and as TYPE/ID, because an id may contain a slash.
func (g *gathering) aggregateInOutbox(ctx context.Context, limit int) ([]Event, error) {
	var types, ids pq.StringArray
	name := g.Clues.Aggregate
	known, err := collect[string](ctx, g.in, AggregateNamesSQL, name)
	if err != nil {
		return nil, err
	}
	for _, whole := range known {
		types, ids = append(types, strings.TrimSuffix(whole, "/"+name)), append(ids, name)
	}
	if aggregateType, id, ok := strings.Cut(name, "/"); ok {
		types, ids = append(types, aggregateType), append(ids, id)
	}
	g.found.NoAggregate = len(known) == 0
	return g.inOutbox(ctx, aggregateEventsSQL, types, ids, limit)
}

// inOutbox runs a statement with the rows of event_search.sql. Unlike Describe, it needs no privilege on the inbox.
func (g *gathering) inOutbox(ctx context.Context, statement string, args ...any) ([]Event, error) {
	events, err := postgres.Collect(ctx, g.in.DB, func(e *Event) []any {
		return []any{&g.found.More, &e.ID, &e.Topic, &e.Type, &e.Aggregate, &e.Version, &e.At, &e.State, &e.Tenant, &e.Key, &g.found.Scanned, &e.DueAt}
	}, g.in.statement(statement), g.Filter.args(args...)...)
	return slices.DeleteFunc(events, func(e Event) bool { return e.ID == "" }), err
}
