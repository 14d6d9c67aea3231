// Package stucknote shows operators the events that block their partition, and lets them set such an event aside.
//
// A stuck event has no inbox row that an operator could find. So its process keeps a note for it in the table inbox_stuck. Every 5 s, one
// statement refreshes the notes of a topic, and returns those that an operator has set aside. An erasure clears a note's error.
package stucknote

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
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/process/outage"
)

//go:embed sql/stuck.sql
var stuckSQL string

const (
	// Pause is the time from an event's first failure to its note, and between two statements.
	Pause = 5 * time.Second
	// noteTime is how long a note counts after its last refresh. So the notes of a killed process expire.
	noteTime = 3 * Pause
	// MaxRedelivery is the time without a delivery after which a stuck event is presumed to be another process's.
	MaxRedelivery = 5 * time.Minute
	// clearTimeout is short, because a shutdown waits for the deletion of the notes.
	clearTimeout = 500 * time.Millisecond
	// MaxError limits the bytes of an error's text in a note, and in the log line about a stuck event.
	MaxError = 1 << 10
)

var notesFail = outage.Lines{
	Begins: "Stuck events cannot be noted, so operators can neither list them nor set them aside; trying again",
	Lasts:  "Stuck events still cannot be noted",
	Ends:   "Stuck events can be noted again",
}

// Note describes a stuck event. It is an element of the argument of stuckSQL.
type Note struct {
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
}

// Table writes one set of notes for a consumer's topic. Only one goroutine may use it.
type Table struct {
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

// NewTable returns a Table without notes.
func NewTable(db *sql.DB, schema, consumer, topic string, logger watermill.LoggerAdapter) *Table {
	return &Table{db: db, schema: schema, consumer: consumer, topic: topic, logger: logger, id: uuid.NewString()}
}

// SweepLater has Update run once even without notes, when the notes of a process that was killed before now have expired.
func (t *Table) SweepLater() { t.sweepAt = time.Now().Add(4 * noteTime) }

// Update replaces the notes in the table, at most once in Pause. It returns the ids of the events that an operator has set aside.
func (t *Table) Update(ctx context.Context, now time.Time, notes []*Note) (requested []string) {
	isSweepDue := !t.sweepAt.IsZero() && now.After(t.sweepAt)
	switch {
	case now.Sub(t.wrote) < Pause: // too early for another statement
	case len(notes) > 0:
		t.wrote, t.hasNotes = now, true
		var err error
		if requested, err = t.refresh(ctx, notes); ctx.Err() == nil {
			t.failing.Note(t.logger, notesFail, delivery.Loggable(err))
		}
	case t.hasNotes, isSweepDue: // no event is stuck, but old notes may be left
		t.wrote, t.hasNotes, t.sweepAt = now, false, time.Time{}
		t.clear(ctx)
	}
	return requested
}

// Close deletes the notes. ctx may have ended.
func (t *Table) Close(ctx context.Context) {
	if t.hasNotes {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), clearTimeout)
		defer cancel()
		t.clear(ctx)
	}
}

func (t *Table) refresh(ctx context.Context, notes []*Note) (requested []string, err error) {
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

func (t *Table) clear(ctx context.Context) {
	if _, err := t.write(ctx, []*Note{}); err != nil {
		t.logger.Debug("Cannot delete the notes of stuck events; they expire", watermill.LogFields{"error": delivery.Describe(err)})
	}
}

func (t *Table) write(ctx context.Context, notes []*Note) (requested []string, err error) {
	document, err := json.Marshal(notes)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(postgres.Bookkeeping(ctx), postgres.SettleTimeout)
	defer cancel()
	scanID := func(id *string) []any { return []any{id} }
	return postgres.Collect(ctx, t.db, scanID, postgres.Statement(stuckSQL, t.schema),
		t.consumer, t.id, t.topic, string(document), noteTime.Milliseconds())
}
