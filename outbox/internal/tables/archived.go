package tables

import (
	"context"
	"database/sql"
	_ "embed"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/stored"
	"github.com/millrace-go/millrace/outbox/internal/engine"
)

//go:embed sql/edits.sql
var editsSQL string

// ReadArchived does what ReadAt does, for lines of an archive.
func ReadArchived(ctx context.Context, db *sql.DB, schema string, lines [][]byte) ([]*engine.Item, error) {
	if len(lines) == 0 {
		return nil, nil
	}
	items, ids, byID := make([]*engine.Item, len(lines)), make(pq.StringArray, len(lines)), map[string]*engine.Item{}
	for n, line := range lines {
		i, err := decodeLine(line)
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", n+1, err)
		}
		items[n], ids[n], byID[i.EventID] = i, i.EventID, i
	}
	return items, postgres.Each(ctx, db, loadSQL(editsSQL, schema), []any{ids}, func(scan postgres.Scan) error {
		var id string
		var edits []byte
		if err := scan(&id, &edits); err != nil {
			return err
		}
		byID[id].Parked.Metadata = edits
		return nil
	})
}

func decodeLine(line []byte) (*engine.Item, error) {
	var row struct {
		Shard            int16           `json:"shard"`
		Position         int64           `json:"position"`
		EventID          string          `json:"event_id"`
		Topic            string          `json:"topic"`
		Kind             string          `json:"kind"`
		AggregateType    string          `json:"aggregate_type"`
		AggregateID      string          `json:"aggregate_id"`
		AggregateVersion int64           `json:"aggregate_version"`
		EventType        string          `json:"event_type"`
		EventVersion     int             `json:"event_version"`
		Tenant           string          `json:"tenant"`
		PartitionKey     *string         `json:"partition_key"`
		Payload          *string         `json:"payload"`
		Metadata         json.RawMessage `json:"metadata"`
		CreatedAt        time.Time       `json:"created_at"`
		Receipts         []struct {
			Topic string `json:"topic"`
		} `json:"receipts"`
	}
	err := json.Unmarshal(line, &row)
	if err != nil {
		return nil, err
	}
	i := &engine.Item{Position: row.Position, Parked: &engine.Parked{}, Event: stored.Event{
		Shard: row.Shard, EventID: row.EventID, Topic: row.Topic, Kind: row.Kind, AggregateType: row.AggregateType, AggregateID: row.AggregateID,
		AggregateVersion: row.AggregateVersion, EventType: row.EventType, EventVersion: row.EventVersion, Tenant: row.Tenant,
		Metadata: row.Metadata, CreatedAt: row.CreatedAt,
	}}
	if len(row.Receipts) > 0 {
		i.Parked.Topic = row.Receipts[0].Topic
	}
	if row.PartitionKey != nil {
		i.PartitionKey = sql.NullString{String: *row.PartitionKey, Valid: true}
	}
	if row.Payload != nil {
		i.Payload, err = hex.DecodeString(strings.TrimPrefix(*row.Payload, `\x`))
	}
	return i, err
}
