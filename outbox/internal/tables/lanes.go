package tables

import (
	"context"
	"database/sql"
	_ "embed"
	"fmt"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/outbox/internal/engine"
)

var (
	//go:embed sql/lane_save.sql
	laneSaveSQL string
	//go:embed sql/lane_drop.sql
	laneDropSQL string
)

// LaneStore writes the lanes of held topics.
type LaneStore struct {
	db         *sql.DB
	anchor     string
	save, drop string
}

// NewLaneStore returns a LaneStore that writes only while the database has this anchor.
func NewLaneStore(db *sql.DB, schema, anchor string) LaneStore {
	return LaneStore{db: db, anchor: anchor, save: loadSQL(laneSaveSQL, schema), drop: loadSQL(laneDropSQL, schema)}
}

// Write saves and drops lanes. It writes nothing in shards that the relay has lost.
func (s LaneStore) Write(ctx context.Context, save, drop []engine.LaneRow) error {
	if len(save) > 0 {
		args := laneTokens(save)
		var topics, snapshots, reasons, texts []string
		var positions, failures []int64
		var held []bool
		for _, l := range save {
			topics, snapshots, positions = append(topics, l.Topic), append(snapshots, l.Snapshot), append(positions, l.Position)
			held, reasons, texts, failures = append(held, l.Held), append(reasons, l.Reason), append(texts, l.Err), append(failures, int64(l.Failures))
		}
		args = append(args, s.anchor, pq.Array(topics), pq.Array(snapshots), pq.Array(positions), pq.Array(held),
			pq.Array(reasons), pq.Array(texts), pq.Array(failures))
		_, err := shardSet(ctx, s.db, s.save, args...)
		if postgres.EscapeRefused(err, texts) { // args refers to texts
			_, err = shardSet(ctx, s.db, s.save, args...)
		}
		if err != nil {
			return fmt.Errorf("store how far held topics are read: %w", err)
		}
	}
	if len(drop) > 0 {
		var topics []string
		for _, l := range drop {
			topics = append(topics, l.Topic)
		}
		if _, err := postgres.Exec(ctx, s.db, s.drop, append(laneTokens(drop), s.anchor, pq.Array(topics))...); err != nil {
			return fmt.Errorf("end the hold of topics: %w", err)
		}
	}
	return nil
}

func laneTokens(lanes []engine.LaneRow) []any {
	tokens := make([]engine.Token, len(lanes))
	for n, l := range lanes {
		tokens[n] = l.Token
	}
	return tokenArgs(tokens)
}
