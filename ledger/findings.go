package ledger

import (
	"context"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// The kinds of findings. If several findings describe one fault, the first in this list stays open and the others get the
// state "part".
const (
	KindNoIntent           = "no_intent"            // an operation without event
	KindPayloadMismatch    = "payload_mismatch"     // a record with the id of an event and another payload
	KindMissingInTopic     = "missing_in_topic"     // acknowledged, and not in the topic
	KindReceiptWithoutRow  = "receipt_without_row"  // a receipt of an event that is not in the outbox
	KindSecondID           = "second_id"            // a record of an unknown id for an event that the outbox has under another
	KindExtraInTopic       = "extra_in_topic"       // a record that no event of the outbox accounts for
	KindEffectWithoutEvent = "effect_without_event" // an inbox row of an event that is not in the outbox
	KindProjectionBehind   = "projection_behind"    // a target below what its consumer has done
	KindProjectionAhead    = "projection_ahead"     // a target above what its consumer has done
	KindVersionGap         = "version_gap"          // a version missing between others of its aggregate
	KindBehindLog          = "behind_log"           // records that a topic deleted before a consumer had read them: admin.Client.Refill
	KindDuplicateOperation = "duplicate_operation"  // a Source lists an id twice, or more operations for a version than it has events
	KindSkipped            = "skipped"              // records below a group's offset that have no inbox row: reset the group, or admin.Client.Refill
	KindUncertainRestore   = "uncertain_restore"    // records whose effects a restore may have lost, and that the consumer could not safely read again
	KindPeerUnreachable    = "peer_unreachable"     // the run could not ask a Peer or about a Reader; it cannot be explained
	KindNotReceived        = "not_received"         // without Kafka: a sent event that a consumer should have by now, and lacks: admin.Client.Refill
)

// FindingOpen is the State of a finding on which a person must act. After "millrace reconcile explain", its State is "explained".
const FindingOpen = "open"

// Finding is a discrepancy that a run found. Kind and Subject identify it across runs. The other fields are set where known.
//
// A finding stays open until a run sees that it is put right, or until you explain it. It also stays open when its evidence is deleted,
// or when a run lacks its source, target or consumer. The exception is KindExtraInTopic, which expires with its record.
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
	State            string     `json:"state"`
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
