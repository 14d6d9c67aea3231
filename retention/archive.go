package retention

import (
	"context"
	"database/sql"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/archive"
	"github.com/millrace-go/millrace/internal/retentionrule"
)

// erasedSQL finds the erased events among some, and makes erasures wait until this transaction has ended.
const erasedSQL = `select {{schema}}.erased($1::text[])`

// archive writes the lines of events to a file and returns its name. An erasure that has committed since the lines were read may
// have searched the directory already, so its events lose their content here. A later one waits for the file.
func (p *pass) archive(ctx context.Context, events []Event, lines [][]byte) (name string, err error) {
	ids := make([]string, len(events))
	for n, e := range events {
		ids[n] = e.EventID
	}
	const limit = 6 * postgres.SettleTimeout
	err = postgres.Tx{Idle: limit, Lock: limit, Statement: limit, Durable: true, Planning: retentionrule.RowByRow}.Run(ctx, p.db, func(tx *sql.Tx) error {
		erased, err := erasedAmong(ctx, tx, p.config.Schema, ids)
		if err != nil {
			return err
		}
		for n, id := range ids {
			if !erased[id] {
				continue
			}
			if lines[n], err = archive.Erase(lines[n]); err != nil {
				return err
			}
		}
		written, err := writeArchive(p.config.Archive, events, lines)
		if err == nil {
			name = written
		}
		return err
	})
	if err != nil && name != "" { // the lock may have ended early, and the events stay in the outbox
		return "", errors.Join(err, archive.Remove(filepath.Join(p.config.Archive, name)))
	}
	return name, err
}

// erasedAmong returns the ids of erased events. No erasure commits until tx has ended.
func erasedAmong(ctx context.Context, tx *sql.Tx, schema string, ids []string) (map[string]bool, error) {
	erased := map[string]bool{}
	err := postgres.Each(ctx, tx, postgres.Statement(erasedSQL, schema), []any{pq.Array(ids)}, func(scan postgres.Scan) error {
		var id string
		err := scan(&id)
		erased[id] = true
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("erased events: %w", err)
	}
	return erased, nil
}

// writeArchive writes events, sorted by position, to a file of their own and returns its name. The file is on disk by then.
func writeArchive(dir string, events []Event, lines [][]byte) (string, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", err
	}
	packed, err := archive.Pack(lines)
	if err != nil {
		return "", err
	}
	now := time.Now().UTC()
	m := archive.Manifest{
		SHA256: archive.Checksum(packed), Rows: len(events), ArchivedAt: now,
		FirstPosition: events[0].Position, LastPosition: events[len(events)-1].Position,
		FirstTime: events[0].CreatedAt.UTC(), LastTime: events[0].CreatedAt.UTC(),
	}
	for _, e := range events {
		if at := e.CreatedAt.UTC(); at.Before(m.FirstTime) {
			m.FirstTime = at
		} else if at.After(m.LastTime) {
			m.LastTime = at
		}
	}
	base := fmt.Sprintf("outbox-%s-%d-%s", now.Format("20060102T150405.000Z"), m.FirstPosition, uuid.NewString()[:8])
	m.File = base + archive.Suffix
	manifest, err := json.MarshalIndent(m, "", "  ")
	if err != nil {
		return "", err
	}
	if err := archive.Write(filepath.Join(dir, m.File), packed); err != nil {
		return "", err
	}
	return m.File, archive.Write(filepath.Join(dir, base+archive.ManifestSuffix), append(manifest, '\n'))
}

// Event is an event that is about to be deleted.
type Event struct {
	EventID       string            `json:"event_id"`
	Topic         string            `json:"topic"`
	AggregateType string            `json:"aggregate_type"`
	AggregateID   string            `json:"aggregate_id"`
	EventType     string            `json:"event_type"`
	Position      int64             `json:"position"`
	CreatedAt     time.Time         `json:"created_at"`
	Metadata      map[string]string `json:"metadata"`
	Payload       []byte            `json:"-"` // nil = a tombstone
}

// decodeEvent reads an event from its line in an archive.
func decodeEvent(line []byte) (Event, error) {
	var read struct {
		Event
		Payload  *string         `json:"payload"`
		Metadata json.RawMessage `json:"metadata"`
	}
	if err := json.Unmarshal(line, &read); err != nil {
		return Event{}, fmt.Errorf("line of an event: %w", err)
	}
	e := read.Event
	e.Metadata = texts(read.Metadata)
	if read.Payload != nil {
		payload, err := hex.DecodeString(strings.TrimPrefix(*read.Payload, `\x`))
		if err != nil {
			return Event{}, fmt.Errorf("payload of event %s: %w", e.EventID, err)
		}
		e.Payload = payload
	}
	return e, nil
}

// texts returns the string members of the metadata column. Other values occur in events that were discarded as undecodable.
func texts(column json.RawMessage) map[string]string {
	var members map[string]any
	_ = json.Unmarshal(column, &members) // a value that is not an object has no members
	all := make(map[string]string, len(members))
	for key, value := range members {
		if text, ok := value.(string); ok {
			all[key] = text
		}
	}
	return all
}
