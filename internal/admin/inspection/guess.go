package inspection

// This file finds the events that a typed text can mean. It reads only one step of the outbox, so that it answers at once.

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"math"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/internal/admin/inboxstore"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/search_recent.sql
var searchRecentSQL string

// These limits let a guess end within the time of a console's page.
const (
	guessStatement = 5 * time.Second
	GuessUUID      = 2 * time.Second // for a UUID in Kafka
	GuessTimers    = time.Second
)

var (
	// tracePattern matches a trace id, alone or in a W3C traceparent.
	tracePattern = regexp.MustCompile(`^(?:[0-9a-f]{2}-)?([0-9a-f]{32})(?:-[0-9a-f]{16}-[0-9a-f]{2})?$`)
	// generatedID matches Watermill's UUIDs, short UUIDs and ULIDs. A guess does not wait for Kafka with any other text.
	generatedID = regexp.MustCompile(`^[\w:-]{20,64}$`)
)

// Typed is what a person has typed.
type Typed struct {
	Text     string
	By       string // the only meaning to try: id, key, trace, correlation or cause; "" = all
	Contents bool   // the person may see keys and headers, which a match would reveal
}

// clues returns what the text can be.
func (t Typed) clues() (c Clues) {
	text := strings.TrimSpace(t.Text)
	may := func(meanings ...string) bool { return t.By == "" || slices.Contains(meanings, t.By) }
	if match := tracePattern.FindStringSubmatch(strings.ToLower(text)); match != nil && may("trace") {
		c.Trace = match[1]
	}
	if t.Contents && may("trace", "correlation") {
		c.Correlation, c.UUID = text, text
	}
	if t.Contents && may("key") {
		c.Key = text
	}
	switch t.By {
	case "":
		c.ID, c.Aggregate = text, text
	case "id":
		c.IDStart = text
	case "cause":
		c.Cause = text
	}
	return c
}

// Guessed is the result of Guess.
type Guessed struct {
	Found
	Timers FoundTimers

	Exact       string // the event that the text names, by its id or by its message's UUID
	Start       string // if set, the events only have ids that start with it
	OtherStarts bool   // ids that are not listed start with the text

	// Each is the Below that continues the search, or 0.
	Older, OlderByKey int64
	OlderBy           string // the By for Older; "" for a list

	Tenant, MayBeTenant bool // the text is a tenant; or only older events can tell
	UUID                Lookup
}

// Guess finds events and timers by an id, an aggregate, a key, a trace id, a correlation id or a message's UUID. Only if nothing has one of
// those does it try the start of an id, then a tenant, and then a UUID in Kafka. Without a text, it lists events.
// It uses the Query's Source, Discarded, Filter, Limit, Below and TimersFrom. With TimersFrom, it finds only timers.
func (q Query) Guess(ctx context.Context, typed Typed) (g Guessed, err error) {
	text := strings.TrimSpace(typed.Text)
	if q.Clues, q.Timeout = typed.clues(), GuessTimers; text != "" && q.Clues == (Clues{}) && !q.Discarded {
		return g, nil
	}
	timers, err := q.Timers(ctx)
	if err != nil || q.TimersFrom > 0 {
		return Guessed{Timers: timers}, err
	}
	if text == "" || q.Discarded {
		g, err = q.list(ctx)
	} else {
		g, err = q.match(ctx, typed, len(timers.Timers) > 0)
	}
	g.Timers = timers
	if err != nil || len(g.Events)+len(timers.Timers) > 0 || q.Clues.ID == "" || q.Filter.hasValue() || !typed.Contents {
		return g, err
	}
	tenant, err := q.asTenant(ctx, text)
	if err != nil || tenant.Tenant {
		return tenant, err
	}
	if g.MayBeTenant = tenant.Reached != nil; generatedID.MatchString(text) {
		g.UUID, err = Messages{Source: q.Source, Timeout: GuessUUID}.Find(ctx, text)
	}
	if ids := g.UUID.IDs[text]; len(ids) > 0 {
		g.Exact = ids[0]
	}
	return g, err
}

// Effects returns the events that Search.Caused finds for an event. It uses the Query's Source and Limit.
func (q Query) Effects(ctx context.Context, eventID string) (events []Event, err error) {
	err = q.briefly(ctx, func(g *gathering) error {
		ids, err := g.in.Caused(ctx, eventID, q.Limit)
		if len(ids) > 0 {
			events, err = g.in.rows(ctx, ids, Filter{})
		}
		return err
	})
	return events, err
}

// briefly runs the statements of a guess in one transaction, with a time limit and on their indexes.
func (q Query) briefly(ctx context.Context, read func(*gathering) error) error {
	limits := postgres.Tx{ReadOnly: true, Statement: guessStatement, Planning: postgres.IndexScans | postgres.NoWorkers}
	return limits.Run(ctx, q.DB, func(tx *sql.Tx) error { return read(&gathering{Query: q, in: Search{DB: tx, Schema: q.Schema}}) })
}

// list returns the discarded events, those of a tenant, key or type, or else the newest.
func (q Query) list(ctx context.Context) (result Guessed, err error) {
	err = q.briefly(ctx, func(g *gathering) (err error) {
		var ids []string
		if q.Discarded || q.Filter.hasValue() {
			ids, err = g.candidates(ctx, q.Limit)
		} else {
			ids, g.nextHeaders, err = g.in.step(ctx, searchRecentSQL, cmp.Or(q.Below, math.MaxInt64), q.Limit)
		}
		if err != nil {
			return err
		}
		result = Guessed{More: g.found.More, Older: g.nextHeaders}
		if result.Events, err = g.in.rows(ctx, ids, q.Filter); err != nil || q.Discarded {
			return err
		}
		if result.Foreign, err = g.in.ForeignTopics(ctx, ""); err != nil || !q.Filter.hasValue() {
			return err
		}
		if slices.SortStableFunc(result.Events, newestEventFirst); result.Older > 0 {
			var rest unread
			rest, err = g.in.below(ctx, result.Older)
			result.Reached = rest.at
		}
		return err
	})
	return result, err
}

// match lists the ids that start with the text only if it has no other meaning, even without the Filter. Every short number is the
// start of some random ids.
func (q Query) match(ctx context.Context, typed Typed, isTimer bool) (result Guessed, err error) {
	text := strings.TrimSpace(typed.Text)
	isText := func(e Event) bool { return strings.EqualFold(e.ID, text) }
	means, isNarrowed, unfiltered := isTimer, typed.By == "" && q.Filter.hasValue(), q
	if unfiltered.Filter = (Filter{}); isNarrowed && !means {
		timers, err := unfiltered.Timers(ctx)
		if err != nil {
			return result, err
		}
		means = len(timers.Timers) > 0
	}
	err = q.briefly(ctx, func(g *gathering) (err error) {
		if result, err = g.meanings(ctx, typed); err != nil || typed.By != "" || slices.ContainsFunc(result.Events, isText) {
			return err
		}
		if means = means || len(result.Events) > 0; isNarrowed && !means {
			g.Query = unfiltered
			wider, err := g.meanings(ctx, typed)
			if err != nil {
				return err
			}
			means = len(wider.Events) > 0
		}
		start, ids, err := g.starting(ctx, text)
		if err != nil || means {
			listed := idsOf(result.Events)
			result.OtherStarts = slices.ContainsFunc(ids, func(id string) bool { return !slices.Contains(listed, id) })
			return err
		}
		result.Start, result.More = start, len(ids) == q.Limit
		result.Events, err = g.in.rows(ctx, ids, q.Filter)
		return err
	})
	if typed.By == "" && len(result.Events) == 1 && isText(result.Events[0]) {
		result.Exact = result.Events[0].ID
	}
	return result, err
}

// meanings returns the events of the clues, dead letters first.
func (g *gathering) meanings(ctx context.Context, typed Typed) (result Guessed, err error) {
	var ids []string
	if g.Clues.IDStart != "" {
		result.Start, ids, err = g.starting(ctx, g.Clues.IDStart)
		result.More = len(ids) == g.Limit
	} else {
		ids, err = g.candidates(ctx, g.Limit)
		result = Guessed{More: g.found.More, OlderByKey: g.nextKey, Older: g.nextHeaders, OlderBy: cmp.Or(typed.By, "correlation")}
	}
	if err != nil {
		return Guessed{}, err
	}
	if id := g.Clues.ID; id != "" {
		ids = append(ids, typed.Text, strings.ToLower(id))
	}
	if g.Clues.Trace != "" {
		result.OlderBy = "trace"
	}
	if result.Events, err = g.in.Describe(ctx, ids, g.Filter, len(ids)); err != nil {
		return Guessed{}, err
	}
	DeadFirst(result.Events)
	return result, g.in.markPoisoned(ctx, result.Events)
}

// starting returns the ids that start with the text, or else with its lower case.
func (g *gathering) starting(ctx context.Context, text string) (start string, ids []string, err error) {
	for _, start = range slices.Compact([]string{text, strings.ToLower(text)}) {
		if ids, err = g.in.Starting(ctx, start, g.Limit); err != nil || len(ids) > 0 {
			break
		}
	}
	return start, ids, err
}

// asTenant lists the events of a tenant. A failed event also shows that the text is one, even if the list does not reach it.
func (q Query) asTenant(ctx context.Context, text string) (Guessed, error) {
	q.Clues, q.Filter = Clues{}, Customer(text, "", "")
	g, err := q.list(ctx)
	if g.Tenant = len(g.Events) > 0; err != nil || g.Tenant {
		return g, err
	}
	store, err := inboxstore.NewStore(q.DB, inboxstore.Config{Schema: q.Schema})
	if err != nil {
		return g, err
	}
	states, err := OtherStates(ctx, store, admintype.Filter{Tenant: text})
	g.Tenant = len(states) > 0
	return g, err
}
