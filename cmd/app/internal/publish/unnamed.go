package publish

import (
	"context"
	"database/sql"
	_ "embed"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// Up to version 0.13.0, imports had no names, and an id came from the event's number in its file. The outbox may still have such
// events, so finishing that import under a name must not write them again.

var (
	//go:embed sql/numbers.sql
	numbersSQL string
	//go:embed sql/existing.sql
	existingSQL string
)

// numbers has, for each content, the ascending numbers that it had in files with refused lines. Repairing such a file moves its events.
type numbers map[uint64][]uint32

func loadNumbers(ctx context.Context, db *sql.DB, config Config) (numbers, error) {
	n := numbers{}
	err := postgres.Each(ctx, db, postgres.Statement(numbersSQL, config.Schema), []any{config.Topic}, func(scan postgres.Scan) error {
		var entries []byte
		if err := scan(&entries); err != nil {
			return err
		}
		for entry := range slices.Chunk(entries, 16) { // the start of the digest, the number, and the line
			content := binary.BigEndian.Uint64(entry)
			n[content] = append(n[content], binary.BigEndian.Uint32(entry[8:]))
		}
		return nil
	})
	if err != nil && postgres.State(err) != postgres.InsufficientPrivilege { // such a role has stored no numbers either
		return nil, fmt.Errorf("read the earlier imports: %w", err)
	}
	for content, list := range n {
		slices.Sort(list)
		n[content] = slices.Compact(list)
	}
	return n, nil
}

// of returns the numbers that an event may have had. No two equal events get the same one.
func (n numbers) of(e *fileEvent) (candidates []uint32) {
	stored := n[e.content()]
	if int(e.repeat) < len(stored) {
		candidates = append(candidates, stored[e.repeat])
	}
	if _, taken := slices.BinarySearch(stored, e.place); !taken {
		candidates = append(candidates, e.place)
	}
	return candidates
}

// withoutUnnamed removes the events that an import without a name has written, and counts them as duplicates.
func (r *run) withoutUnnamed(ctx context.Context, tx *sql.Tx, b *batch, part []*fileEvent) ([]*fileEvent, error) {
	var events []*fileEvent
	var ids []string
	for _, e := range part {
		if e.derived {
			for _, number := range r.numbers.of(e) {
				events, ids = append(events, e), append(ids, unnamedID(r.Topic, e.digest, number))
			}
		}
	}
	if len(ids) == 0 {
		return part, nil
	}
	found, err := postgres.Collect(ctx, tx, func(i *int) []any { return []any{i} }, postgres.Statement(existingSQL, r.Schema), pq.Array(ids))
	if err != nil {
		return nil, err
	}
	written := map[*fileEvent]bool{}
	for _, i := range found {
		written[events[i]] = true
	}
	b.duplicates += len(written)
	b.unnamed += len(written)
	return slices.DeleteFunc(part, func(e *fileEvent) bool { return written[e] }), nil
}
