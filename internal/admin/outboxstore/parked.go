package outboxstore

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"fmt"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/operator_parked.sql
var operatorParkedSQL string

// List returns a page of parked events in the order in which they were parked.
func (r Reader) List(ctx context.Context, filter admintype.ParkedFilter) ([]admintype.ParkedEvent, error) {
	filter.Limit = cmp.Or(filter.Limit, 100)
	err := filter.Validate()
	var page []admintype.ParkedEvent
	if err == nil {
		page, err = r.Parked(ctx, r.db, nil, filter)
	}
	if err != nil {
		return nil, fmt.Errorf("outbox: list: %w", err)
	}
	return page, nil
}

// Parked reads the parked events that match the filter. If ids is not nil, it reads only those events.
func (r Reader) Parked(ctx context.Context, db postgres.Querier, ids []string, f admintype.ParkedFilter) ([]admintype.ParkedEvent, error) {
	return outboxdb.Rows(ctx, db, r.sql(operatorParkedSQL), scanParkedEvent, pq.Array(ids), f.State, f.Topic, f.AggregateType,
		f.AggregateID, f.Owner, f.ErrorClass, f.OlderThan.Milliseconds(), f.After, f.Limit, f.Tenant, f.Key, f.EventType)
}

// scanParkedEvent reads a row of operator_parked.sql.
func scanParkedEvent(scan postgres.Scan) (admintype.ParkedEvent, error) {
	var (
		p        admintype.ParkedEvent
		metadata sql.NullString
	)
	err := scan(&p.EventID, &p.Topic, &p.PartitionKey, &p.AggregateType, &p.AggregateID, &p.Shard, &p.Position,
		&p.Entry, &p.State, &p.Blocks, &p.Attempts, &p.DueAt, &p.Stage, &p.ErrorClass,
		&p.FirstError, &p.LastError, &p.TopicOverride, &metadata,
		&p.Owner, &p.Revision, &p.ParkedAt, &p.UpdatedAt, &p.WaitsFor, &p.WaitsForState, &p.Paused, &p.Followers, &p.Tenant, &p.EventType)
	if err == nil && metadata.Valid {
		if err = json.Unmarshal([]byte(metadata.String), &p.MetadataOverride); err != nil {
			err = fmt.Errorf("column metadata_override: %w", err)
		}
	}
	p.DueAt, p.ParkedAt, p.UpdatedAt = inUTC(p.DueAt), p.ParkedAt.UTC(), p.UpdatedAt.UTC()
	return p, err
}

func inUTC(t *time.Time) *time.Time {
	if t == nil {
		return nil
	}
	return new(t.UTC())
}

// The states of a parked event, as outbox_parked stores them.
const (
	StateScheduled   = "scheduled"
	StateRetrying    = "retrying"
	StateBlocked     = "blocked"
	StateQuarantined = "quarantined"
	StateDiscarded   = "discarded"
)
