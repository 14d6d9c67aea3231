package delivery

// A stuck event has no inbox row that an operator could find. So its process keeps a note for it in the table inbox_stuck. Every 5 s, one
// statement refreshes the notes of a topic, and returns those that an operator has set aside.

import (
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"strconv"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/google/uuid"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/outage"
)

//go:embed sql/stuck.sql
var stuckSQL string

const (
	// stuckPause is the time from an event's first failure to its note, and between two statements.
	stuckPause = 5 * time.Second
	// stuckNoteTime is how long a note counts after its last refresh. So the notes of a killed process expire.
	stuckNoteTime = 3 * stuckPause
	// maxRedelivery is the time without a delivery after which a stuck event is presumed to be another process's.
	maxRedelivery = 5 * time.Minute
	// clearTimeout is short, because a shutdown waits for the deletion of the notes.
	clearTimeout = 500 * time.Millisecond
	// maxStuckError limits the bytes of an error's text in a note, and in the log line about a stuck event.
	maxStuckError = 1 << 10
)

var stuckNotesFail = outage.Lines{
	Begins: "Stuck events cannot be noted, so operators can neither list them nor set them aside; trying again",
	Lasts:  "Stuck events still cannot be noted",
	Ends:   "Stuck events can be noted again",
}

// stuckNote is an element of the argument of stuckSQL.
type stuckNote struct {
	EventID       string `json:"event_id"`
	SentID        string `json:"sent_id,omitempty"`
	UUID          string `json:"message_uuid"`
	Partition     *int32 `json:"kafka_partition"`
	Offset        *int64 `json:"kafka_offset"`
	PayloadHash   []byte `json:"payload_hash"`
	AggregateHash []byte `json:"aggregate_hash"`
	State         string `json:"state"`
	AgeMS         int64  `json:"age_ms"`
	LastError     string `json:"last_error,omitempty"`

	memo *memo // under NoTransaction, the memo that gets an operator's request
}

// stuckTable writes one set of notes for a consumer's topic. Only one goroutine may use it.
type stuckTable struct {
	db                      *sql.DB
	schema, consumer, topic string
	logger                  watermill.LoggerAdapter

	id       string    // tells these notes from those of others
	wrote    time.Time // when the latest statement ran
	hasNotes bool      // the table may have notes with this id
	// At sweepAt, the statement runs once even without notes, because it also deletes the expired notes of a killed process. It is zero
	// afterwards.
	sweepAt time.Time
	failing outage.Log
}

func newStuckTable(db *sql.DB, schema, consumer, topic string, logger watermill.LoggerAdapter) *stuckTable {
	return &stuckTable{db: db, schema: schema, consumer: consumer, topic: topic, logger: logger, id: uuid.NewString()}
}

// update replaces the notes in the table, at most once in stuckPause. It returns the ids of the events that an operator has set aside.
func (t *stuckTable) update(ctx context.Context, now time.Time, notes []*stuckNote) (requested []string) {
	isSweepDue := !t.sweepAt.IsZero() && now.After(t.sweepAt)
	switch {
	case now.Sub(t.wrote) < stuckPause: // too early for another statement
	case len(notes) > 0:
		t.wrote, t.hasNotes = now, true
		var err error
		if requested, err = t.refresh(ctx, notes); ctx.Err() == nil {
			t.failing.Note(t.logger, stuckNotesFail, loggable(err))
		}
	case t.hasNotes, isSweepDue: // no event is stuck, but old notes may be left
		t.wrote, t.hasNotes, t.sweepAt = now, false, time.Time{}
		t.clear(ctx)
	}
	return requested
}

// close deletes the notes. ctx may have ended.
func (t *stuckTable) close(ctx context.Context) {
	if t.hasNotes {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), clearTimeout)
		defer cancel()
		t.clear(ctx)
	}
}

func (t *stuckTable) refresh(ctx context.Context, notes []*stuckNote) (requested []string, err error) {
	requested, err = t.write(ctx, notes)
	if !postgres.Unencodable(err) {
		return requested, err
	}
	for _, n := range notes { // the database's encoding lacks a character, so try again with ASCII escapes
		for _, text := range []*string{&n.SentID, &n.UUID, &n.LastError} {
			if !postgres.IsASCII(*text) {
				*text = strings.Trim(strconv.QuoteToASCII(*text), `"`)
			}
		}
	}
	return t.write(ctx, notes)
}

func (t *stuckTable) clear(ctx context.Context) {
	if _, err := t.write(ctx, []*stuckNote{}); err != nil {
		t.logger.Debug("Cannot delete the notes of stuck events; they expire", watermill.LogFields{"error": Describe(err)})
	}
}

func (t *stuckTable) write(ctx context.Context, notes []*stuckNote) (requested []string, err error) {
	document, err := json.Marshal(notes)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(postgres.Bookkeeping(ctx), postgres.SettleTimeout)
	defer cancel()
	scanID := func(id *string) []any { return []any{id} }
	return postgres.Collect(ctx, t.db, scanID, postgres.Statement(stuckSQL, t.schema),
		t.consumer, t.id, t.topic, string(document), stuckNoteTime.Milliseconds())
}
