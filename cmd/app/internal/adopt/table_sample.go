package adopt

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/ThreeDotsLabs/watermill/components/requeuer"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/middleware"
)

//go:embed sql/metadata.sql
var metadataSQL string

// sample counts what the strict publishers would refuse in a table's newest rows.
type sample struct {
	rows, badMetadata, badIDs int
	firstMetadata             error
	firstID                   int64 // an offset
	ids                       map[string]bool
}

// examineSample warns of messages that the import takes, but that the application could not publish with a strict publisher.
// They are no problem, because old rows stay as they are after the writers are corrected.
func (j *job) examineSample(ctx context.Context, tx *sql.Tx, s source) error {
	seen := sample{ids: map[string]bool{}}
	err := postgres.Each(ctx, tx, j.on(s, metadataSQL), []any{s.rules.String()}, seen.add)
	if seen.badMetadata > 0 {
		j.report.notef("Warning: %d of the newest %d rows of %s have metadata that p.Outbox() and package outbox refuse (%s). "+
			"Complete or rename those keys before you use either. p.Publisher() sends them unchanged, "+
			"but searches and erasure by aggregate do not find an event with an incomplete aggregate.",
			seen.badMetadata, seen.rows, s.quoted, strings.ReplaceAll(seen.firstMetadata.Error(), "\n", "; "))
	}
	if seen.badIDs > 0 {
		j.report.notef("Warning: %d of the newest %d rows of %s have an empty or repeated UUID or event_id, which p.Outbox() and package outbox refuse (offset %d). "+
			"p.Publisher() accepts them. The import sends rows with the same id, topic and payload only once, "+
			"so wrap the table's publisher in outbox.WithEventIDs before the import.",
			seen.badIDs, seen.rows, s.quoted, seen.firstID)
	}
	return err
}

func (s *sample) add(scan postgres.Scan) error {
	var offset int64
	var id string
	var metadata []byte
	if err := scan(&offset, &id, &metadata); err != nil {
		return err
	}
	msg := message.NewMessage("", nil)
	if err := json.Unmarshal(metadata, &msg.Metadata); err != nil {
		return err
	}
	s.rows++
	if msg.Metadata[middleware.TopicPoisonedKey] == "" && msg.Metadata[requeuer.RetriesKey] == "" { // those copies must keep their id
		if id == "" || s.ids[id] {
			s.badIDs, s.firstID = s.badIDs+1, cmp.Or(s.firstID, offset)
		}
		s.ids[id] = true
	}
	msg.Metadata[event.IDKey] = "checked by the survey"
	if _, err := event.Parse(msg); err != nil {
		s.badMetadata++
		s.firstMetadata = cmp.Or(s.firstMetadata, fmt.Errorf("offset %d: %w", offset, err))
	}
	return nil
}
