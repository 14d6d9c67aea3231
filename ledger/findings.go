package ledger

import (
	"context"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// Finding is a discrepancy that a run found. Kind and Subject identify it across runs. The other fields are set where known.
// docs/production/reconciliation.md lists the kinds, such as "missing_in_topic".
//
// A finding stays open until a run sees that it is put right, or until you explain it. It also stays open when its evidence is deleted,
// or when a run lacks its source, target or consumer. The exception is "extra_in_topic", which expires with its record.
type Finding struct {
	ID               int64      `json:"id,omitempty"` // place in the listing of its run
	Kind             string     `json:"kind"`
	Subject          string     `json:"subject"`
	EventID          string     `json:"event_id,omitempty"`
	OperationID      string     `json:"operation_id,omitempty"`
	Source           string     `json:"source,omitempty"`
	Consumer         string     `json:"consumer,omitempty"` // in a peer: "PEER/CONSUMER"
	Peer             string     `json:"peer,omitempty"`
	AggregateType    string     `json:"aggregate_type,omitempty"`
	AggregateID      string     `json:"aggregate_id,omitempty"`
	AggregateVersion int64      `json:"aggregate_version,omitempty"`
	Topic            string     `json:"topic,omitempty"`
	Partition        *int32     `json:"partition,omitempty"`
	Offset           *int64     `json:"offset,omitempty"`
	Shard            *int16     `json:"shard,omitempty"`
	Position         *int64     `json:"position,omitempty"`
	CommittedAt      *time.Time `json:"committed_at,omitempty"` // of the operation, of the event before a gap, or of a lost event
	Detail           string     `json:"detail"`
	State            string     `json:"state"`    // "open": a person must act; "explained"; or "part" of another finding
	FoundAt          time.Time  `json:"found_at"` // when a run first found it
}

func findings(ctx context.Context, db postgres.Querier, statement string, args ...any) ([]Finding, error) {
	list, err := postgres.Collect(ctx, db, func(f *Finding) []any {
		return []any{
			&f.ID, &f.Kind, &f.Subject, &f.EventID, &f.OperationID, &f.Source, &f.Consumer, &f.AggregateType, &f.AggregateID, &f.AggregateVersion,
			&f.Topic, &f.Partition, &f.Offset, &f.Shard, &f.Position, &f.CommittedAt, &f.Detail, &f.State, &f.FoundAt, &f.Peer,
		}
	}, statement, args...)
	for i := range list {
		list[i].FoundAt = list[i].FoundAt.UTC()
		if at := list[i].CommittedAt; at != nil {
			*at = at.UTC()
		}
	}
	return list, err
}
