package inboxstore

// This file counts the inbox for an operator: all rows by consumer and state (Stats), failed events by their kind of error
// (Groups), and waiting events by their key (Keys).

import (
	"cmp"
	"context"
	_ "embed"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/admin/admintype"
	public "github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	//go:embed sql/stats.sql
	statsSQL string
	//go:embed sql/stats_duplicates.sql
	statsDuplicatesSQL string
)

// Stats has the counts of the whole inbox.
type Stats struct {
	Rows       int64           `json:"rows"`
	Oldest     *time.Time      `json:"oldest"`     // when the oldest row was written; nil if the inbox is empty
	Suppressed int64           `json:"suppressed"` // deliveries that were acknowledged as duplicates
	Mismatches int64           `json:"mismatches"` // deliveries of a known event_id with another body
	Consumers  []ConsumerStats `json:"consumers"`
}

// ConsumerStats has the counts of one consumer.
type ConsumerStats struct {
	Consumer   string               `json:"consumer"`
	Rows       map[string]int64     `json:"rows"`   // by state
	Oldest     map[string]time.Time `json:"oldest"` // by state
	Suppressed int64                `json:"suppressed"`
	Mismatches int64                `json:"mismatches"`
	// Skipped counts, by type, the done rows of events that had no route. It leaves out those that an operator has dismissed.
	Skipped map[string]int64 `json:"skipped,omitempty"`
}

// Stats counts the rows of the inbox. It reads all of them.
func (s *Store) Stats(ctx context.Context) (Stats, error) {
	type row struct {
		consumer, state string
		rows            int64
		oldest          time.Time
	}
	rows, err := postgres.Collect(ctx, s.db, func(r *row) []any { return []any{&r.consumer, &r.state, &r.rows, &r.oldest} }, s.SQL(statsSQL))
	if err != nil {
		return Stats{}, fmt.Errorf("inbox: stats: %w", err)
	}
	type deliveries struct {
		consumer string
		kind     string // "duplicate" or "mismatch"
		count    int64
	}
	duplicates, err := postgres.Collect(ctx, s.db, func(d *deliveries) []any { return []any{&d.consumer, &d.kind, &d.count} }, s.SQL(statsDuplicatesSQL))
	if err != nil {
		return Stats{}, fmt.Errorf("inbox: stats: %w", err)
	}
	// A skipped event has the state done like any other, so its count needs a query of its own.
	skips, err := roster.Skips(ctx, s.db, s.Schema(), roster.SkipFilter{})
	if err != nil {
		return Stats{}, fmt.Errorf("inbox: stats: %w", err)
	}
	stats := Stats{Consumers: []ConsumerStats{}}
	indexes := map[string]int{} // the place of each consumer in stats.Consumers
	// consumer returns a consumer's entry in stats, and adds it if it is missing.
	consumer := func(name string) *ConsumerStats {
		if _, ok := indexes[name]; !ok {
			indexes[name] = len(stats.Consumers)
			stats.Consumers = append(stats.Consumers, ConsumerStats{Consumer: name, Rows: map[string]int64{}, Oldest: map[string]time.Time{}})
		}
		return &stats.Consumers[indexes[name]]
	}
	for _, r := range rows {
		oldest := r.oldest.UTC()
		c := consumer(r.consumer)
		c.Rows[r.state], c.Oldest[r.state] = r.rows, oldest
		stats.Rows += r.rows
		if stats.Oldest == nil || oldest.Before(*stats.Oldest) {
			stats.Oldest = &oldest
		}
	}
	for _, skipped := range skips {
		c := consumer(skipped.Consumer)
		if c.Skipped == nil {
			c.Skipped = map[string]int64{}
		}
		c.Skipped[skipped.Type] += skipped.Events
	}
	for _, d := range duplicates {
		c := consumer(d.consumer)
		if d.kind == "duplicate" {
			c.Suppressed = d.count
			stats.Suppressed += d.count
		} else {
			c.Mismatches = d.count
			stats.Mismatches += d.count
		}
	}
	return stats, nil
}

//go:embed sql/groups.sql
var groupsSQL string

// Groups groups the events that match filter by consumer, topic and fingerprint. The largest group comes first.
// filter.Limit limits the number of groups. A group can hold several errors: see Errors.
func (s *Store) Groups(ctx context.Context, filter admintype.Filter) ([]Group, error) {
	groups, err := summarize(ctx, s, groupsSQL, filter, func(g *Group) []any {
		return []any{
			&g.Consumer, &g.Topic, &g.Fingerprint, &g.Count, &g.Oldest, &g.Newest, &g.ErrorClass, &g.LastError, &g.Example, &g.Owner, &g.Replays,
			&g.Unassigned, &g.FirstFailure,
		}
	})
	for n := range groups {
		groups[n].Oldest, groups[n].Newest = groups[n].Oldest.UTC(), groups[n].Newest.UTC()
		groups[n].FirstFailure = groups[n].FirstFailure.UTC()
	}
	return groups, failed("groups", err)
}

// Group describes the events of one consumer and topic that failed in the same way.
type Group struct {
	Consumer    string    `json:"consumer"`
	Topic       string    `json:"topic"`
	Fingerprint string    `json:"fingerprint"` // NoFingerprint = they have none
	Count       int64     `json:"count"`
	Oldest      time.Time `json:"oldest"` // Oldest and Newest use each event's latest change
	Newest      time.Time `json:"newest"`
	ErrorClass  string    `json:"error_class"`
	LastError   string    `json:"last_error"` // the error of the newest event
	Example     string    `json:"example"`    // the event_id of the newest event
	Owner       string    `json:"owner"`      // all owners, separated by commas; "" = none
	Replays     int       `json:"replays"`    // the highest number of replays in the group
	Unassigned  int64     `json:"unassigned"` // events without an owner

	// FirstFailure is when the inbox first stored one of these events. Further attempts do not move it.
	FirstFailure time.Time `json:"first_failure"`
}

//go:embed sql/keys.sql
var keysSQL string

// KeyCount counts the events of one record key in one consumer and topic.
type KeyCount struct {
	Consumer, Topic string
	Key             []byte
	Keyless         bool   // these are the events without a key
	Tenant          string // "" unless all these events have the same
	Count           int64
	Oldest          time.Time // when the consumer received the first of them
	LastError       string    // of the parked event, or of one of the dead letters
}

// Keys returns the keys that have the most events that match filter, the largest count first. filter.Limit limits the number of
// keys. Here the default of filter.State is StateWaiting. Keys reads every event in that state, and counts a topic's events
// without a key as one key.
func (s *Store) Keys(ctx context.Context, filter admintype.Filter) ([]KeyCount, error) {
	filter.State = cmp.Or(filter.State, public.StateWaiting)
	keys, err := summarize(ctx, s, keysSQL, filter, func(k *KeyCount) []any {
		return []any{&k.Consumer, &k.Topic, &k.Key, &k.Tenant, &k.Count, &k.Oldest, &k.LastError, &k.Keyless}
	})
	return keys, failed("keys", err)
}
