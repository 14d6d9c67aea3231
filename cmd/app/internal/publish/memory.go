package publish

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sort"
	"time"

	"github.com/google/uuid"

	"github.com/millrace-go/millrace/cmd/app/internal/input"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	//go:embed sql/numbers.sql
	numbersSQL string
	//go:embed sql/remember.sql
	rememberSQL string
	//go:embed sql/forget.sql
	forgetSQL string
)

// numbered is an event's entry in publish_number. The fields are stored in this order, big-endian.
type numbered struct {
	Content   uint64 // the start of the event's digest
	Number    uint32 // the number in its id
	FirstLine uint32 // its line when it got that number
}

// sighting is the part of a record that a run keeps until the batch ends.
type sighting struct {
	numbered
	line     int
	place    uint32 // among the records of the file, from 1
	derived  bool   // the file gives no event_id
	recalled bool   // the number is from an earlier run
}

// moved reports whether an earlier run gave the event an id that its place and line do not give.
func (s sighting) moved() bool {
	return s.Number != s.place || s.FirstLine != s.Number && int(s.FirstLine) != s.line
}

// numbers holds the numbers that earlier runs gave to the events of one file.
type numbers struct {
	file  uuid.UUID
	at    time.Time         // when the file was published
	known []numbered        // sorted by content and number
	taken []bool            // for each known entry: an event of this run has it
	last  map[uint64]uint32 // the highest number of a content that has more events than known entries
}

// maxUnsaved bounds the numbers that wait in case a later line is refused. A longer file is remembered even without a refusal.
const maxUnsaved = 1 << 20

// memory gives each event the same number in all versions of one file.
type memory struct {
	Config
	*numbers
	run     uuid.UUID
	missing error      // why the database cannot remember
	similar []*numbers // files that the start of a pipe resembles

	needed  bool // the next version of the file cannot find the numbers by counting
	saved   bool // the database knows the file
	refused uint32
	head    []stretch
	open    stretch // not in head yet
	unsaved []numbered
	witness string // an event of the file that is in the outbox
}

// recall loads the numbers of the file's earlier versions, if there are any.
func recall(ctx context.Context, db *sql.DB, file *input.File, config Config) (*memory, error) {
	m := &memory{Config: config, run: uuid.New(), numbers: &numbers{file: uuid.New()}}
	runs, err := earlierRuns(ctx, db, config)
	if state := postgres.State(err); state == postgres.UndefinedTable || state == postgres.InsufficientPrivilege {
		m.missing, err = err, nil
	}
	var earlier *numbers
	if err == nil && len(runs) > 0 && !m.NewFile {
		earlier, err = m.recognise(ctx, db, file, runs)
	}
	switch {
	case err != nil:
		return nil, err
	case earlier != nil:
		m.Say("This is a version of the file that was published at %s. The events of both are written once, even if they moved. "+
			"If it is another file, add --new-file.", earlier.at.UTC().Format(time.RFC3339))
		m.numbers, m.needed, m.saved = earlier, true, true
	case m.Mended && m.missing != nil:
		return nil, fmt.Errorf(`%w: %w. For --mended, run "millrace migrate up" and "millrace migrate grants", and publish as an operator`,
			ErrUnsure, m.missing)
	case m.Mended:
		return nil, fmt.Errorf("%w: no remembered file of topic %s resembles it. Check --topic, or remove --mended", ErrUnsure, m.Topic)
	}
	return m, nil
}

func loadNumbers(ctx context.Context, db *sql.DB, schema string, r earlierRun) (*numbers, error) {
	n := &numbers{file: r.file, at: r.at, last: map[uint64]uint32{}}
	err := postgres.Each(ctx, db, postgres.Statement(numbersSQL, schema), []any{n.file}, func(scan postgres.Scan) error {
		var stored []byte
		var total int
		if err := scan(&stored, &total); err != nil {
			return err
		}
		entries, err := decode[numbered](stored)
		n.known = append(slices.Grow(n.known, total-len(n.known)), entries...)
		return err
	})
	order := func(a, b numbered) int {
		return cmp.Or(cmp.Compare(a.Content, b.Content), cmp.Compare(a.Number, b.Number))
	}
	slices.SortFunc(n.known, order)
	n.known = slices.CompactFunc(n.known, func(a, b numbered) bool { return order(a, b) == 0 }) // concurrent runs store the same entries
	n.taken = make([]bool, len(n.known))
	return n, err
}

func decode[T numbered | stretch](stored []byte) ([]T, error) {
	entries := make([]T, len(stored)/binary.Size(new(T)))
	_, err := binary.Decode(stored, binary.BigEndian, entries)
	return entries, err
}

// number gives an event the first free number that its content had before. Without one, the number is the event's place, raised
// if an equal event may have that number.
func (n *numbers) number(s *sighting) {
	i := sort.Search(len(n.known), func(i int) bool {
		return n.known[i].Content > s.Content || n.known[i].Content == s.Content && !n.taken[i]
	})
	if i < len(n.known) && n.known[i].Content == s.Content {
		s.numbered, s.recalled, n.taken[i] = n.known[i], true, true
		return
	}
	s.Number, s.FirstLine = s.place, uint32(s.line) //nolint:gosec // a wrapped line only misses a line id
	if i > 0 && n.known[i-1].Content == s.Content {
		s.Number = max(s.place, n.known[i-1].Number+1, n.last[s.Content]+1)
		n.last[s.Content] = s.Number
	}
}

// rewind frees all numbers for another pass over the file.
func (n *numbers) rewind() {
	clear(n.taken)
	clear(n.last)
}

// watch returns ErrUnsure for an event that moved in the part of a pipe that recognise could not see.
func (m *memory) watch(event sighting) error {
	for _, n := range m.similar {
		s := event
		n.number(&s)
		if s.moved() {
			return n.unsure(s.line)
		}
	}
	return nil
}

// note adds the events of a batch, written or skipped, and saves them if the file has to be remembered.
func (m *memory) note(ctx context.Context, db postgres.Executor, b *batch) error {
	if len(b.refused) == 0 {
		m.witness = b.witness
	}
	stretches := len(m.head)
	for _, s := range b.seen {
		if _, refused := b.refused[s.place]; refused {
			if m.open.Length > 0 {
				m.closeStretch()
			}
			m.open.Gap++
			m.refused++
			continue
		}
		m.open.add(s.Content)
		if len(m.head) < headSize || m.open.Length == headSize {
			m.closeStretch()
		}
		// The list overflows only while nothing can be saved: before the first write, or without the tables.
		if s.derived && !s.recalled && (len(m.unsaved) < maxUnsaved || m.canSave()) {
			m.unsaved = append(m.unsaved, s.numbered)
		}
	}
	m.needed = m.needed || m.refused > 0 || len(m.unsaved) >= maxUnsaved
	if m.needed && m.canSave() && (len(m.unsaved) > 0 || m.saved && len(m.head) > stretches) {
		return m.save(ctx, db, false)
	}
	return nil
}

func (m *memory) closeStretch() {
	if len(m.head) < maxStretches {
		m.head = append(m.head, m.open)
	}
	m.open = stretch{}
}

// canSave is false until the outbox has an event of the file. Before that, no event can be written twice.
func (m *memory) canSave() bool { return m.witness != "" && m.missing == nil && !m.DryRun }

// maxRowEntries bounds a row of publish_number, and so the memory for writing and reading it.
const maxRowEntries = 1 << 16

func (m *memory) save(ctx context.Context, db postgres.Executor, complete bool) error {
	for {
		n := min(len(m.unsaved), maxRowEntries)
		head, headErr := binary.Append(nil, binary.BigEndian, m.head)
		entries, err := binary.Append([]byte{}, binary.BigEndian, m.unsaved[:n])
		if err = errors.Join(headErr, err); err == nil {
			_, err = postgres.Exec(ctx, db, postgres.Statement(rememberSQL, m.Schema), m.run, m.file, m.Topic, head, m.witness, complete, entries)
		}
		if err != nil {
			return fmt.Errorf("remember the run: %w", err)
		}
		if m.unsaved = m.unsaved[n:]; len(m.unsaved) == 0 {
			m.unsaved, m.saved = nil, true
			return nil
		}
	}
}

// finish records the end of a remembered run, and deletes the runs that no file needs.
func (m *memory) finish(ctx context.Context, db *sql.DB) error {
	if m.missing != nil && m.refused > 0 && m.witness != "" && len(m.unsaved) > 0 {
		m.Say(`warning: this run is not remembered (%s). Repair the refused lines in place: if you add or delete a line, the events `+
			`below it are written twice. To lift this limit, run "millrace migrate up" and "millrace migrate grants", and publish `+
			`the unchanged file again as an operator.`, m.missing)
	}
	if !m.saved || !m.canSave() {
		return nil
	}
	m.closeStretch()
	if err := m.save(ctx, db, m.refused == 0); err != nil {
		return err
	}
	_, err := postgres.Exec(ctx, db, postgres.Statement(forgetSQL, m.Schema))
	return err
}
