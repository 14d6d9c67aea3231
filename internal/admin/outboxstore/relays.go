package outboxstore

import (
	"context"
	"database/sql"
	_ "embed"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	//go:embed sql/operator_relays.sql
	operatorRelaysSQL string
	//go:embed sql/operator_shards.sql
	operatorShardsSQL string
)

// RelayStatus describes a registered relay.
type RelayStatus struct {
	RelayID string
	Name    string
	Live    bool // it has a lease

	// LeaseRemaining is negative if the lease has ended.
	LeaseRemaining time.Duration

	Shards    int // shards owned; a dead relay keeps them until another relay takes them over
	StartedAt time.Time
}

// Relays lists the registered relays, live ones first.
func (r Reader) Relays(ctx context.Context) ([]RelayStatus, error) {
	relays, err := outboxdb.Rows(ctx, r.db, r.sql(operatorRelaysSQL), scanRelayStatus)
	if err != nil {
		return nil, fmt.Errorf("outbox: relays: %w", err)
	}
	return relays, nil
}

// scanRelayStatus reads a row of operator_relays.sql.
func scanRelayStatus(scan postgres.Scan) (r RelayStatus, err error) {
	var milliseconds int64
	err = scan(&r.RelayID, &r.Name, &milliseconds, &r.Live, &r.Shards, &r.StartedAt)
	r.LeaseRemaining, r.StartedAt = time.Duration(milliseconds)*time.Millisecond, r.StartedAt.UTC()
	return r, err
}

// shardSample is the largest number of events examined for the status of one shard.
const shardSample = 1000

// ShardStatus describes a shard's owner and progress.
type ShardStatus struct {
	Shard int16 `json:"shard"`

	// RelayID and RelayName identify the owner. They are empty if the shard has none.
	RelayID   string `json:"relay_id"`
	RelayName string `json:"owner"`

	ClaimVersion int64 `json:"claim_version"` // how often the shard has been claimed

	// FrontierPosition is the owner's stored progress. Events up to this position are sent or parked, except those of held
	// topics.
	FrontierPosition int64 `json:"frontier_position"`

	// Lag is how many of the next 1000 events are neither sent nor parked. LagAtLeast says that there may be more.
	Lag        int64 `json:"lag"`
	LagAtLeast bool  `json:"lag_at_least"`

	// SentPerSecond is the owner's rate in the last 10 seconds. It counts at most the 1000 highest positions sent, and uses their
	// time span if that is shorter. So it misses events that were sent long after their neighbours.
	SentPerSecond float64 `json:"sent_per_second"`

	Takeovers    int    `json:"takeovers"`         // in a row, without progress
	Suspect      string `json:"suspect,omitempty"` // event_id of an event that may be crashing relays
	SuspectTries int    `json:"suspect_tries"`

	LastError string `json:"last_error"` // of its held topics and parked events
}

// Shards lists the shards. It examines at most 1000 events of each.
func (r Reader) Shards(ctx context.Context) ([]ShardStatus, error) {
	var shards []ShardStatus
	err := postgres.Tx{Planning: postgres.Uncompiled}.Run(ctx, r.db, func(tx *sql.Tx) (err error) {
		shards, err = outboxdb.Rows(ctx, tx, r.sql(operatorShardsSQL), scanShardStatus, shardSample)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("outbox: shards: %w", err)
	}
	return shards, nil
}

// scanShardStatus reads a row of operator_shards.sql.
func scanShardStatus(scan postgres.Scan) (s ShardStatus, err error) {
	err = scan(&s.Shard, &s.RelayID, &s.RelayName, &s.ClaimVersion, &s.FrontierPosition, &s.Lag, &s.LagAtLeast,
		&s.SentPerSecond, &s.Takeovers, &s.Suspect, &s.SuspectTries, &s.LastError)
	return s, err
}
