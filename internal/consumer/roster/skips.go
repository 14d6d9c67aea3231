package roster

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

// maxSkippedTypes limits a listing, because the names of types come from other programs.
const maxSkippedTypes = 1000

var (
	//go:embed sql/skips.sql
	skipsSQL string
	//go:embed sql/skip.sql
	skipSQL string
)

// Skipped counts the events of one type that a consumer has skipped, and that nobody has refilled or dismissed.
type Skipped struct {
	Consumer, Topic, Type string
	Events                int64
	Routed                bool // the consumer's latest processes have a route for the type
}

// Remedy names the commands that end these skips.
func (s Skipped) Remedy() string {
	which := fmt.Sprintf("--consumer %s --topic %s", shellWord(s.Consumer), s.Topic)
	return fmt.Sprintf("deliver them with `millrace reconcile refill --skipped %[1]s`, or give them up with `millrace inbox dismiss %[1]s --type %s`",
		which, shellWord(s.Type))
}

// shellWord quotes a name, unless no shell would change it.
func shellWord(name string) string {
	if strings.Trim(name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-/") == "" {
		return name
	}
	return "'" + strings.ReplaceAll(name, "'", `'\''`) + "'"
}

// SkipFilter selects skipped events. The zero value selects all.
type SkipFilter struct {
	Consumer, Topic, Type string
	Routed                bool  // only types that have a route
	Most                  int64 // stops each count here
	Types                 int   // limits the listing; the default is 1000
}

// Skips counts skipped events by consumer, topic and type. The types that have a route come first.
func Skips(ctx context.Context, db postgres.Querier, schema string, f SkipFilter) ([]Skipped, error) {
	return postgres.CollectPlanned(ctx, db, postgres.Uncompiled, func(s *Skipped) []any {
		return []any{&s.Consumer, &s.Topic, &s.Type, &s.Routed, &s.Events}
	}, postgres.Statement(skipsSQL, schema), f.Consumer, f.Topic, f.Type, f.Routed, f.Most, cmp.Or(f.Types, maxSkippedTypes))
}

// maxOwed keeps the count quick for callers that repeat it.
const maxOwed = 100_000

// Owed counts the skipped events whose type has a route now, up to maxOwed of each type.
func Owed(ctx context.Context, db postgres.Querier, schema string) ([]Skipped, error) {
	return Skips(ctx, db, schema, SkipFilter{Routed: true, Most: maxOwed})
}

// logSkips tells of the skipped events that this process has routes for.
func (p *Process) logSkips(ctx context.Context, subscriptions []Entry) {
	ctx, cancel := context.WithTimeout(ctx, heartbeatInterval)
	defer cancel()
	for _, s := range subscriptions {
		fields := watermill.LogFields{"consumer": s.Consumer, "topic": s.Topic}
		skips, err := Skips(ctx, p.db, p.schema, SkipFilter{Consumer: s.Consumer, Topic: s.Topic, Routed: true})
		if err != nil {
			if !errors.Is(ctx.Err(), context.Canceled) {
				p.logger.Info("Skipped events cannot be counted; millrace doctor counts them too", fields.Add(watermill.LogFields{"error": err.Error()}))
			}
			return
		}
		for _, skipped := range skips {
			if s.Others || slices.Contains(s.Types, skipped.Type) {
				p.logger.Error("The consumer has skipped events of a type that it now has a route for", fmt.Errorf("%d events: %s", skipped.Events, skipped.Remedy()),
					fields.Add(watermill.LogFields{"event_type": skipped.Type, "events": skipped.Events}))
			}
		}
	}
}

// storedType returns a type as the tables name it: as text, and of limited length.
func storedType(name string) string {
	return strings.ReplaceAll(strings.ToValidUTF8(name[:min(len(name), naming.MaxIDLength)], "?"), "\x00", "?")
}

// NoHandler is the column stack of an event that has failed before any handler had it: it had no route, and middleware has failed.
// Such an event may still be skipped. Every release overwrites that column at the next failure.
const NoHandler = "No handler has run: the process had no route for the event."

// Unrouted is an event that a process has no route for, or whose format it does not know.
type Unrouted struct {
	EventID, Type string
	Attempted     bool // a handler has had it
	Unnamed       bool // no live process names its type, so only a route without a type can take it
}

// Skip marks the rows of events as skipped, in the transaction that has made them done. It returns the events that a live process
// has a route for, with their types as the tables name them. It also returns the other events that have the record of a call, as
// Attempted. The records of ownSteps do not count. If Skip returns any event, roll tx back.
func (p *Process) Skip(ctx context.Context, tx *sql.Tx, s Entry, events []Unrouted, ownSteps []string) (kept []Unrouted, err error) {
	var ids, types pq.StringArray
	p.mu.Lock()
	for _, e := range events {
		name := storedType(e.Type)
		if p.unencodable[name] {
			name = strconv.QuoteToASCII(name)
		}
		ids, types = append(ids, e.EventID), append(types, name)
	}
	p.mu.Unlock()
	kept, err = postgres.Collect(ctx, tx, func(e *Unrouted) []any { return []any{&e.EventID, &e.Type, &e.Attempted, &e.Unnamed} },
		p.skip, s.Consumer, s.Topic, ids, types, pq.Array(s.Types), pq.Array(ownSteps), pq.Array(s.Predecessors))
	if postgres.Unencodable(err) && len(events) == 1 { // the next attempt stores the type in ASCII
		p.mu.Lock()
		defer p.mu.Unlock()
		if len(p.unencodable) == maxSkippedTypes {
			clear(p.unencodable)
		}
		p.unencodable[types[0]] = true
	}
	return kept, err
}
