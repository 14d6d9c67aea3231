package inbox

// This file stores a consumer's Kafka offsets in the table inbox_offset. A restore of the database takes these offsets back
// together with the effects, so package kafka can tell which records it must read again.

import (
	"context"
	_ "embed"
	"encoding/json"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/offsets"
	"github.com/millrace-go/millrace/internal/offsets/tables"
)

var (
	//go:embed sql/offsets_begin.sql
	offsetsBeginSQL string
	//go:embed sql/offsets_save.sql
	offsetsSaveSQL string
)

const offsetsLoadSQL = `select kafka_partition, next_offset from {{schema}}.inbox_offset where consumer = $1::text and topic = $2::text and topic_id = $3::text`

// LoadOffsets returns the consumer's offsets in the topic with this id, by partition. If the consumer has none for a topic of
// this name, LoadOffsets first stores the offsets in initial. With SaveOffsets it implements kafka.OffsetStore.
//
// The error matches errors.ErrUnsupported if the table inbox_offset is missing or the role may not use it.
func (s *Store) LoadOffsets(ctx context.Context, consumer, topic, topicID string, initial map[int32]int64) (map[int32]int64, error) {
	if err := s.writeOffsets(ctx, offsetsBeginSQL, consumer, topic, topicID, initial); err != nil {
		return nil, err
	}
	offsets := map[int32]int64{}
	err := postgres.Each(ctx, s.db, s.SQL(offsetsLoadSQL), []any{consumer, topic, topicID}, func(scan postgres.Scan) error {
		var partition int32
		var offset int64
		err := scan(&partition, &offset)
		offsets[partition] = offset
		return err
	})
	if err != nil {
		return nil, tables.Error(err)
	}
	return offsets, nil
}

// SaveOffsets replaces the consumer's offsets of the given partitions. It returns the same errors as LoadOffsets.
func (s *Store) SaveOffsets(ctx context.Context, consumer, topic, topicID string, offsets map[int32]int64) error {
	return s.writeOffsets(ctx, offsetsSaveSQL, consumer, topic, topicID, offsets)
}

// OffsetTable is for package kafka, which uses the table to notice a restored database. store is the offset store that kafka was
// given.
//
// OffsetTable returns nil unless store is s itself. A user's type that embeds a Store inherits this method, but may have its own
// LoadOffsets and SaveOffsets. Direct access to the table would bypass them.
func (s *Store) OffsetTable(store any) offsets.Table {
	if store != any(s) {
		return nil
	}
	return tables.New(s.db, s.schema)
}

// writeOffsets runs offsets_begin.sql or offsets_save.sql. Both take the offsets as a JSON object, such as {"0": 42, "1": 17}.
func (s *Store) writeOffsets(ctx context.Context, statement, consumer, topic, topicID string, offsets map[int32]int64) error {
	if len(offsets) == 0 {
		return nil
	}
	encoded, err := json.Marshal(offsets)
	if err == nil {
		_, err = postgres.Exec(ctx, s.db, s.SQL(statement), consumer, topic, topicID, string(encoded))
	}
	if err != nil {
		return tables.Error(err)
	}
	return nil
}
