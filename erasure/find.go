package erasure

import (
	"context"
	"database/sql"
	_ "embed"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/consumer/external"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	//go:embed sql/consumers.sql
	consumersSQL string
	//go:embed sql/find.sql
	findSQL string
	//go:embed sql/survey.sql
	surveySQL string
)

const (
	// adoptedSQL says whether adopt has written to the outbox. A rollback drops its function and leaves its rows.
	adoptedSQL  = `select to_regproc('{{schema}}.adopt_write') is not null or exists (select from {{schema}}.audit where action = 'adopt_import')`
	archivesSQL = `select directory from {{schema}}.retention_archive order by directory`
)

// These are the states of survey.sql that no table has, and that of an archived event.
const (
	stateTimer    = "timer"
	stateArchived = "archived"
)

// events is what a request has found.
type events struct {
	ids       []string   // sorted
	sightings []sighting // the outbox's first
}

// sighting is one place that knows an event. Its JSON is a row for mark.sql and withhold.sql.
type sighting struct {
	EventID   string  `json:"event_id"`
	State     string  `json:"state"`
	Topic     string  `json:"topic"` // "" = unknown
	Partition *int32  `json:"kafka_partition"`
	Offset    *int64  `json:"kafka_offset"`
	Hash      *string `json:"hash"` // of the payload, hexadecimal; nil = other consumers do not know the event by this id
	OnBroker  bool    `json:"on_broker"`
	consumer  string  // "" = not in the inbox
	original  string  // the event that this one is a dead-letter record, a poison message or a correction of
}

// findEverywhere searches the tables and the archives until neither has another copy. The archives come second, so an event that a
// cleaner moves meanwhile is seen in one of them.
func (e *erasing) findEverywhere(ctx context.Context, tx *sql.Tx) (events, error) {
	var adopted bool // the outbox may have copies that adopt wrote
	if err := tx.QueryRowContext(ctx, e.query(adoptedSQL)).Scan(&adopted); err != nil {
		return events{}, fmt.Errorf("find: %w", err)
	}
	dirs, err := postgres.Collect(ctx, tx, func(dir *string) []any { return []any{dir} }, e.query(archivesSQL))
	if err != nil {
		return events{}, fmt.Errorf("find: %w", err)
	}
	if err := e.archives.add(slices.Concat(e.Archives, dirs)); err != nil {
		return events{}, err
	}
	ids, scans := e.EventIDs, 0
	switch {
	case adopted: // each event that is found may have such copies
		scans = math.MaxInt
	case e.AggregateID != "":
		scans = 1
	}
	for ; ; scans-- {
		found, err := e.find(ctx, tx, ids, scans)
		if err != nil {
			return events{}, err
		}
		if err := e.archives.read(ctx); err != nil {
			return events{}, err
		}
		if ids = e.archives.withCopies(found); len(ids) == len(found) {
			return e.survey(ctx, tx, ids)
		}
	}
}

// find adds the aggregate's events and all copies in the tables to ids. A copy can have copies itself.
//
// scans is the number of statements that also read the whole outbox. No index leads to adopt's copies, or to an event that names its
// aggregate only in its metadata, as one without a version of its own does.
func (e *erasing) find(ctx context.Context, tx *sql.Tx, ids []string, scans int) ([]string, error) {
	all := map[string]bool{}
	for first := true; first || len(ids) > 0; first, scans = false, scans-1 {
		for _, id := range ids {
			all[id] = true
		}
		more, err := postgres.Collect(ctx, tx, func(id *string) []any { return []any{id} },
			e.query(findSQL), e.AggregateType, e.AggregateID, pq.Array(ids), scans > 0, postgres.Nullable(external.AggregateHash(e.AggregateType, e.AggregateID)))
		if err != nil {
			return nil, fmt.Errorf("find: %w", err)
		}
		ids = slices.DeleteFunc(more, func(id string) bool { return all[id] })
	}
	return slices.Sorted(maps.Keys(all)), nil
}

// survey looks the events up, and drops the ids that nothing knows.
func (e *erasing) survey(ctx context.Context, tx *sql.Tx, ids []string) (found events, err error) {
	consumers, err := e.consumers(ctx, tx)
	if err != nil {
		return events{}, err
	}
	found.sightings, err = postgres.Collect(ctx, tx, func(s *sighting) []any {
		return []any{&s.EventID, &s.consumer, &s.State, &s.Topic, &s.Partition, &s.Offset, &s.Hash, &s.OnBroker, &s.original}
	}, e.query(surveySQL), pq.Array(ids), pq.Array(consumers))
	if err != nil {
		return events{}, fmt.Errorf("survey: %w", err)
	}
	found.sightings = append(found.sightings, e.archives.sightings(ids)...)
	for _, s := range found.places() {
		found.ids = append(found.ids, s.EventID)
	}
	return found, nil
}

func (e *erasing) consumers(ctx context.Context, tx *sql.Tx) ([]string, error) {
	names, err := postgres.Collect(ctx, tx, func(name *string) []any { return []any{name} }, e.query(consumersSQL))
	if err != nil {
		return nil, fmt.Errorf("consumers: %w", err)
	}
	return names, nil
}

// places returns for each event, in the order of ids, its first sighting with a topic, or else any.
func (found events) places() []sighting {
	best := map[string]sighting{}
	for _, s := range found.sightings {
		if best[s.EventID].Topic == "" {
			best[s.EventID] = s
		}
	}
	places := make([]sighting, 0, len(best))
	for _, id := range slices.Sorted(maps.Keys(best)) {
		places = append(places, best[id])
	}
	return places
}

// open lists the events that could still take effect.
func (found events) open() (open []Open) {
	for _, s := range found.sightings {
		switch s.State {
		case inbox.StateParked, inbox.StateBlocked, inbox.StateDead, "pending", "scheduled", "retrying", "quarantined", stateTimer:
			open = append(open, Open{s.EventID, s.consumer, s.State})
		}
	}
	return open
}

func (found events) has(id string) bool {
	_, has := slices.BinarySearch(found.ids, id)
	return has
}
