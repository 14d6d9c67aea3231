package publish

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/millrace-go/millrace/cmd/app/internal/input"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/runs.sql
var runsSQL string

// ErrUnsure means that only the user can say whether the file is a version of an earlier one. A wrong guess would lose or double events.
var ErrUnsure = errors.New("cannot tell whether this is a repaired file")

const (
	headSize     = 1000    // so many events have a stretch each, and later stretches have up to so many events
	maxStretches = 1 << 14 // a file with more is never recognised for certain
	maxReadings  = 64      // among equal events, a stretch fits in many places; only so many are tried
)

// stretch is a series of events with no refused line between them. The stretches in publish_run.head identify a file. Its name
// does not: a mended file may be saved under another name, and tomorrow's export under the same.
// The fields are stored in this order, big-endian.
type stretch struct {
	First  uint64 // the content of the first event
	Sum    uint64 // of all contents, in their order
	Length int64
	Gap    int64 // refused lines directly above
}

func (s *stretch) add(content uint64) {
	if s.Length++; s.Length == 1 {
		s.First = content
	}
	const prime = 1099511628211
	s.Sum = s.Sum*prime + content
}

type earlierRun struct {
	file   uuid.UUID
	at     time.Time
	head   []stretch
	mended bool // a version of its file was published without a refusal
}

func earlierRuns(ctx context.Context, db *sql.DB, config Config) (runs []earlierRun, err error) {
	err = postgres.Each(ctx, db, postgres.Statement(runsSQL, config.Schema), []any{config.Topic}, func(scan postgres.Scan) (err error) {
		var r earlierRun
		var head []byte
		if err := scan(&r.file, &r.at, &head, &r.mended); err != nil {
			return err
		}
		r.head, err = decode[stretch](head)
		runs = append(runs, r)
		return err
	})
	return runs, err
}

// recognise returns the numbers of the file's earlier versions, or nil if there are none. It returns ErrUnsure if the file only
// resembles an earlier one, and some event's id depends on the answer. Two files resemble each other if they share at least half
// of the shorter one's events. An excerpt of fewer than headSize events may not be recognised.
func (m *memory) recognise(ctx context.Context, db *sql.DB, file *input.File, runs []earlierRun) (*numbers, error) {
	content, whole := file.Preview()
	s := sample{source: input.NewRecords(content), maxBytes: m.MaxRecordBytes}
	if err := s.read(ctx, 2*headSize); err != nil {
		return nil, err
	}
	if runs = s.related(runs); len(runs) == 0 {
		return nil, nil
	}
	if err := s.read(ctx, math.MaxInt); err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(runs, s.mends); whole && i >= 0 {
		return loadNumbers(ctx, db, m.Schema, runs[i])
	}
	var best *numbers
	most, compared := 0, map[uuid.UUID]bool{}
	for _, r := range runs {
		if compared[r.file] {
			continue
		}
		compared[r.file] = true
		n, err := loadNumbers(ctx, db, m.Schema, r)
		if err != nil {
			return nil, err
		}
		switch shared, movedLine := s.compare(n); {
		case m.Mended && shared > most:
			best, most = n, shared
		case m.Mended, 2*shared < min(len(n.known), s.derived):
		case movedLine > 0:
			return nil, n.unsure(movedLine)
		case !whole:
			m.similar = append(m.similar, n)
		}
	}
	return best, nil
}

func (n *numbers) unsure(line int) error {
	return fmt.Errorf("%w: it resembles the file that was published at %s, which has the event of line %d in another place. "+
		"If it is a version of that file, add --mended: shared events are written once. "+
		"If it is another file, add --new-file: events in another place are written again", ErrUnsure, n.at.UTC().Format(time.RFC3339), line)
}

// sample is the file that is being published, or the start of a pipe.
type sample struct {
	source   *input.Records
	maxBytes int

	records        []numbered // Number is 0 unless the event needs a derived id
	valid, derived int
}

// read continues until the sample has so many valid events, or the file ends.
func (s *sample) read(ctx context.Context, events int) error {
	for s.valid < events && ctx.Err() == nil {
		record, err := s.source.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		e, err := parse(record, s.maxBytes)
		if err == nil {
			s.valid++
		}
		if err == nil && e.derived {
			s.derived++
			e.Number, e.FirstLine = uint32(len(s.records)+1), uint32(e.line) //nolint:gosec // memory ends long before
		}
		s.records = append(s.records, e.numbered)
	}
	return ctx.Err()
}

// related keeps the runs with a stretch that begins in the sample, so that most files need not be read twice.
func (s *sample) related(runs []earlierRun) []earlierRun {
	has := map[uint64]bool{}
	for _, e := range s.records {
		has[e.Content] = true
	}
	return slices.DeleteFunc(runs, func(r earlierRun) bool {
		return !slices.ContainsFunc(r.head, func(t stretch) bool { return t.Length > 0 && has[t.First] })
	})
}

// mends reports whether the sample is the run's file, apart from refused lines that were deleted, repaired or split in two.
// The unchanged events must be the majority. After a file has been mended, only the result counts.
func (s *sample) mends(r earlierRun) bool {
	ends, kept := []int{0}, 0
	for _, t := range r.head {
		if r.mended && t.Gap > 0 {
			return false
		}
		ends, kept = s.follow(ends, t), kept+int(t.Length)
	}
	return slices.Contains(ends, len(s.records)) && 2*kept > s.valid
}

// follow returns the places where a stretch can end, given those where the stretch before it can end. Both lists ascend.
func (s *sample) follow(before []int, want stretch) (ends []int) {
	start, length := 0, int(want.Length)
	if length == 0 { // refused lines at the end of the file
		start = len(s.records)
	}
	for _, end := range before {
		last := min(end+2*int(want.Gap), len(s.records)-length)
		for start = max(start, end); start <= last && len(ends) < maxReadings; start++ {
			got := stretch{Gap: want.Gap}
			for _, e := range s.records[start : start+length] {
				got.add(e.Content)
			}
			if got == want {
				ends = append(ends, start+length)
			}
		}
	}
	return ends
}

// compare counts the events that an earlier file has too. It also returns the line of the first one that moved, or 0.
func (s *sample) compare(n *numbers) (shared, movedLine int) {
	defer n.rewind()
	for _, record := range s.records {
		if record.Number == 0 {
			continue
		}
		e := sighting{numbered: record, place: record.Number, line: int(record.FirstLine)}
		n.number(&e)
		if e.recalled {
			shared++
		}
		if movedLine == 0 && e.moved() {
			movedLine = e.line
		}
	}
	return shared, movedLine
}
