// Package publish writes the events of a file to the outbox, each once, however often the file is published.
//
//	report, err := publish.File(ctx, db, file, config)
//
// An event without event_id gets an id from its topic, the import's name, its content, and how often that content came before
// (id.go). Its place in the file does not count, so adding, deleting or sorting lines changes no other event's id.
package publish

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/millrace-go/millrace/cmd/app/internal/input"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/outbox"
)

// Config says where and how File writes. Only Import and DryRun are optional.
type Config struct {
	Schema, Topic  string
	Import         string // names the import; events without an event_id need it
	Batch          int    // events a transaction
	MaxRecordBytes int
	DryRun         bool // roll every transaction back
	// Say receives warnings for the user.
	Say func(format string, args ...any)
}

// Report counts the lines by result. Read is the sum of Written, Duplicates, Skipped and the refusals.
type Report struct {
	Read       int       `json:"read"`
	Written    int       `json:"written"`
	Duplicates int       `json:"duplicates"`                   // already in the outbox, or earlier in the batch
	Unnamed    int       `json:"duplicates_unnamed,omitempty"` // the duplicates that an import without a name has written
	Skipped    int       `json:"skipped"`                      // in a batch with a refused line
	Refused    []Refusal `json:"refused"`
	Unlisted   int       `json:"refused_unlisted,omitempty"` // refused after Refused was full
	DryRun     bool      `json:"dry_run"`
}

// Refusals returns the number of refused lines.
func (r Report) Refusals() int { return len(r.Refused) + r.Unlisted }

// Refusal says why a line was not written.
type Refusal struct {
	Line  int    `json:"line"`
	Error string `json:"error"`
}

// MaxSaid is how many refusals, and how many warnings, a person gets to read. The rest is counted.
const MaxSaid = 20

// These limits bound memory.
const (
	maxListed  = 100_000 // refusals in a report
	maxMessage = 600     // bytes of one refusal
	partBytes  = 4 << 20 // a batch is read and written in parts of this size
)

// ErrNoName means that an event needs Config.Import. Only the user knows whether a run repeats an earlier one, or has new events
// with equal content.
var ErrNoName = errors.New("has no event_id")

// errRollBack ends the transaction of a dry run, or of a batch with a refused line.
var errRollBack = errors.New("roll back")

// File publishes a file. The report is valid after an error too, because committed batches stay written.
func File(ctx context.Context, db *sql.DB, file *input.File, config Config) (Report, error) {
	r := run{Config: config, db: db, records: input.NewRecords(file.Name, file), repeats: map[uint64]uint32{}}
	r.report = Report{Refused: []Refusal{}, DryRun: config.DryRun}
	var err error
	r.publisher, err = outbox.NewContextPublisher(outbox.PublisherConfig{Schema: r.Schema, MaxRecordBytes: r.MaxRecordBytes}, nil)
	if err == nil && r.Import != "" {
		r.numbers, err = loadNumbers(ctx, db, config)
	}
	for err == nil && !r.ended {
		err = r.publishBatch(ctx)
	}
	if r.warnings > MaxSaid {
		r.Say("... and %d more warnings", r.warnings-MaxSaid)
	}
	return r.report, err
}

// run is one pass over a file.
type run struct {
	Config
	db        *sql.DB
	publisher *outbox.ContextPublisher
	numbers   numbers

	records *input.Records
	place   uint32            // records read so far
	repeats map[uint64]uint32 // events without an event_id so far, by content
	ended   bool

	compared int // names that were compared with stored ones
	warnings int
	report   Report
}

// batch is the state of one transaction.
type batch struct {
	read       int
	refused    map[uint32]Refusal // by place, because an array may have all its events on one line
	duplicates int
	unnamed    int
}

func (b *batch) refuse(e *fileEvent, format string, args ...any) {
	text := strings.ReplaceAll(fmt.Sprintf(format, args...), "\n", "; ")
	if len(text) > maxMessage { // the remedy is at the end
		text = strings.ToValidUTF8(text[:maxMessage/2]+" ... "+text[len(text)-maxMessage/2:], "")
	}
	b.refused[e.place] = Refusal{e.line, text}
}

// publishBatch writes the next batch in one transaction. If a line is refused, it writes none of the batch.
func (r *run) publishBatch(ctx context.Context) error {
	b := &batch{refused: map[uint32]Refusal{}}
	part, err := r.readPart(b)
	if err == nil && len(part) > 0 && len(b.refused) == 0 {
		once := outbox.TxConfig{Isolation: sql.LevelReadCommitted, MaxAttempts: 1}
		err = once.IndependentTx(ctx, r.db, func(ctx context.Context, tx *sql.Tx) error { return r.writeBatch(ctx, tx, b, part) })
	}
	if err != nil && !errors.Is(err, errRollBack) {
		return err
	}
	for r.hasRoom(b) {
		if _, err := r.readPart(b); err != nil {
			return err
		}
	}
	r.report.Read += b.read
	if len(b.refused) == 0 {
		r.report.Written += b.read - b.duplicates
		r.report.Duplicates += b.duplicates
		r.report.Unnamed += b.unnamed
		return nil
	}
	r.report.Skipped += b.read - len(b.refused)
	for _, place := range slices.Sorted(maps.Keys(b.refused)) {
		if len(r.report.Refused) < maxListed {
			r.report.Refused = append(r.report.Refused, b.refused[place])
		} else {
			r.report.Unlisted++
		}
	}
	return nil
}

func (r *run) writeBatch(ctx context.Context, tx *sql.Tx, b *batch, part []*fileEvent) (err error) {
	for len(part) > 0 && len(b.refused) == 0 {
		if err := r.write(ctx, tx, b, part); err != nil {
			return err
		}
		if part, err = r.readPart(b); err != nil {
			return err
		}
	}
	if len(b.refused) > 0 || r.DryRun {
		return errRollBack
	}
	return nil
}

func (r *run) hasRoom(b *batch) bool { return !r.ended && b.read < r.Batch }

// readPart returns the next events of the batch, each with its id and each once.
func (r *run) readPart(b *batch) (part []*fileEvent, _ error) {
	for size := 0; size < partBytes && r.hasRoom(b); {
		record, err := r.records.Next()
		if r.ended = errors.Is(err, io.EOF); r.ended {
			break
		}
		if err != nil {
			return nil, err
		}
		r.place++
		b.read++
		size += len(record.Text)
		e, err := parse(record, r.MaxRecordBytes)
		e.place = r.place
		switch {
		case err != nil:
			b.refuse(e, "%s", err)
			continue
		case e.derived && r.Import == "":
			return nil, fmt.Errorf("line %d %w", e.line, ErrNoName)
		case e.derived:
			e.repeat = r.repeats[e.content()]
			r.repeats[e.content()]++
			event.WithID(derivedID(r.Topic, r.Import, e.digest, e.repeat))(e.msg)
		}
		part = append(part, e)
	}
	return b.distinct(part), nil
}

// distinct drops an event that repeats an earlier one. It refuses an event that reuses an event_id with other content.
func (b *batch) distinct(part []*fileEvent) (events []*fileEvent) {
	first := map[string]*fileEvent{}
	for _, e := range part {
		switch earlier := first[e.msg.UUID]; {
		case earlier == nil:
			first[e.msg.UUID] = e
			events = append(events, e)
		case earlier.digest == e.digest:
			b.duplicates++
		default:
			b.refuse(e, "event_id: line %d has it already, with other content: %s", earlier.line, ownID(e))
		}
	}
	return events
}
