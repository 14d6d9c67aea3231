package refill

import (
	"bytes"
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/archive"
)

//go:embed sql/archived.sql
var archivedSQL string

// Archive reads the events of one topic that retention has archived and deleted. It holds one file in memory at a time.
type Archive struct {
	db                 *sql.DB // of the outbox
	schema, dir, topic string
	files              []archive.Manifest // by their first positions

	// Damaged names the files that cannot be read. Doubts names what else could explain missing events.
	Damaged, Doubts []string
}

// OpenArchive lists the files in dir. A directory that does not exist is an empty archive, because retention may not have made it yet.
func OpenArchive(db *sql.DB, schema, dir, topic string) *Archive {
	listing, err := archive.List(dir)
	a := &Archive{db: db, schema: schema, dir: dir, topic: topic, files: listing.Manifests}
	slices.SortStableFunc(a.files, func(a, b archive.Manifest) int { return cmp.Compare(a.FirstPosition, b.FirstPosition) })
	if errors.Is(err, fs.ErrNotExist) {
		a.Doubts = append(a.Doubts, fmt.Sprintf("the directory %s does not exist", dir))
	} else if err != nil {
		a.Damaged = append(a.Damaged, err.Error())
	}
	for _, err := range listing.Invalid {
		a.Damaged = append(a.Damaged, err.Error())
	}
	for _, name := range listing.Orphans {
		a.Doubts = append(a.Doubts, name+" has no manifest")
	}
	return a
}

// Survey is the first Walk. It notes the files that cannot be read, and later walks skip them.
func (a *Archive) Survey(ctx context.Context, visit Visit) error {
	unreadable := map[string]bool{}
	err := a.walk(ctx, visit, func(file archive.Manifest, err error) error {
		unreadable[file.File], a.Damaged = true, append(a.Damaged, err.Error())
		return nil
	})
	a.files = slices.DeleteFunc(a.files, func(file archive.Manifest) bool { return unreadable[file.File] })
	return err
}

// Walk visits each event once, roughly in the order of their positions. It skips those that the outbox still has.
func (a *Archive) Walk(ctx context.Context, visit Visit) error {
	return a.walk(ctx, visit, func(_ archive.Manifest, err error) error { return err })
}

// Visit gets the events of one file, how many lines have been read, and how many the archive has.
type Visit func(events []Event, read, total int64) error

func (a *Archive) walk(ctx context.Context, visit Visit, failed func(archive.Manifest, error) error) error {
	var read, total int64
	for _, file := range a.files {
		total += int64(file.Rows)
	}
	seen := map[string]int64{} // positions by id. An event that stayed after it was archived is archived again.
	for _, file := range a.files {
		read += int64(file.Rows)
		maps.DeleteFunc(seen, func(_ string, position int64) bool { return position < file.FirstPosition })
		events, err := a.read(file)
		if err != nil {
			err = failed(file, err)
		}
		if err := errors.Join(err, ctx.Err()); err != nil {
			return err
		}
		events = slices.DeleteFunc(events, func(e Event) bool {
			_, again := seen[e.ID]
			seen[e.ID] = e.Position
			return again
		})
		if events, err = a.deleted(ctx, events); err != nil {
			return err
		}
		if err := visit(events, read, total); err != nil {
			return err
		}
	}
	return nil
}

// read returns the events of a file that were sent to the topic.
func (a *Archive) read(file archive.Manifest) (events []Event, err error) {
	lines, err := file.Lines(a.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w: %s is missing", archive.ErrDamaged, file.File)
	}
	if err != nil {
		return nil, err
	}
	name := []byte(`"` + a.topic + `"`)
	for _, line := range lines {
		if !bytes.Contains(line, name) { // much quicker than decoding it
			continue
		}
		e, topic, err := decode(line)
		if err != nil {
			return nil, fmt.Errorf("%w: %s: %w", archive.ErrDamaged, file.File, err)
		}
		if topic == a.topic {
			events = append(events, e)
		}
	}
	return events, nil
}

// decode returns a line's event and the topic that it was sent to, or "" if it was discarded.
func decode(line []byte) (e Event, topic string, err error) {
	var row struct {
		archive.Line
		Shard     int16     `json:"shard"`
		Position  int64     `json:"position"`
		Key       *string   `json:"partition_key"`
		Type      string    `json:"event_type"`
		CreatedAt time.Time `json:"created_at"`
		DeliverAt time.Time `json:"deliver_at"`
	}
	if err := json.Unmarshal(line, &row); err != nil || len(row.Receipts) == 0 {
		return e, "", err
	}
	receipt := row.Receipts[0]
	e = Event{
		Shard: row.Shard, Position: row.Position, ID: row.EventID, Key: row.Key, Type: row.Type, Partition: receipt.Partition, Offset: receipt.Offset,
		SentAt: receipt.SentAt.UnixMicro(), Bytes: len(line) / 2, Scheduled: row.DeliverAt.After(row.CreatedAt), Erased: row.Erased(), Line: line,
		DueAt: max(row.CreatedAt.UnixMicro(), row.DeliverAt.UnixMicro()),
	}
	return e, cmp.Or(receipt.Topic, row.Topic), nil
}

// deleted returns the events that the outbox does not have. It marks the erased ones, because this copy of the archive may be older
// than their erasure.
func (a *Archive) deleted(ctx context.Context, events []Event) (deleted []Event, err error) {
	if len(events) == 0 {
		return nil, nil
	}
	err = postgres.Each(ctx, a.db, postgres.Statement(archivedSQL, a.schema), []any{IDs(events)}, func(scan postgres.Scan) (err error) {
		var n int
		var erased bool
		if err := scan(&n, &erased); err != nil {
			return err
		}
		e := events[n-1]
		if e.Erased = e.Erased || erased; e.Erased {
			e.Hash, err = hashOf(e.Line)
		}
		deleted = append(deleted, e)
		return err
	})
	return deleted, err
}

func hashOf(line []byte) (string, error) {
	l, err := archive.Read(line)
	if err != nil {
		return "", err
	}
	hash, err := l.Hash()
	if hash == nil {
		return "", err
	}
	return *hash, nil
}
