package erasure

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/format/archive"
	"github.com/millrace-go/millrace/internal/format/header"
)

// archivesName counts archived events in Report.Erased.
const archivesName = "archives"

// archives remembers the archived events that a request may concern: those that it names, and every copy of any event. So each file
// is searched once, however long a chain of copies is.
type archives struct {
	request Request
	dirs    []string        // absolute
	named   map[string]bool // Request.EventIDs

	searched   map[string]error      // by path; why the file could not be read
	selected   []string              // ids of the aggregate's events
	copies     map[string][]string   // by the id of their original
	lines      map[string][]archived // by event_id
	unfinished []string
}

// archived is an event's line in one file.
type archived struct {
	sighting
	path   string
	erased bool
}

func newArchives(request Request) *archives {
	a := &archives{request: request, named: map[string]bool{}, searched: map[string]error{}, copies: map[string][]string{}, lines: map[string][]archived{}}
	for _, id := range request.EventIDs {
		a.named[id] = true
	}
	return a
}

func (a *archives) add(dirs []string) error {
	for _, dir := range dirs {
		dir, err := filepath.Abs(dir)
		if err != nil {
			return fmt.Errorf("archive: %w", err)
		}
		if !slices.Contains(a.dirs, dir) {
			a.dirs = append(a.dirs, dir)
		}
	}
	return nil
}

// list returns the paths of the files whose names match. It includes files without a manifest.
func (a *archives) list(matches func(name string) bool) (paths []string, err error) {
	for _, dir := range a.dirs {
		entries, err := os.ReadDir(dir)
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // the report names a missing directory
			return nil, fmt.Errorf("archive: %w", err)
		}
		for _, entry := range entries {
			if matches(entry.Name()) {
				paths = append(paths, filepath.Join(dir, entry.Name()))
			}
		}
	}
	return paths, nil
}

// read searches the files that it has not searched before. One damaged file must not prevent the rest of the erasure.
func (a *archives) read(ctx context.Context) error {
	paths, err := a.list(func(name string) bool { return strings.HasSuffix(name, archive.Suffix) })
	for _, path := range paths {
		if _, known := a.searched[path]; !known && ctx.Err() == nil {
			a.searched[path] = a.search(path)
		}
	}
	return cmp.Or(err, ctx.Err())
}

func (a *archives) search(path string) error {
	content, err := os.ReadFile(path) //nolint:gosec // the operator names the directory
	if err != nil {
		return err
	}
	lines, err := archive.Unpack(content)
	if err != nil {
		return err
	}
	for _, line := range lines {
		l, err := archive.Read(line)
		if err != nil {
			return err
		}
		original, selected := originalOf(l), a.selects(l)
		if original == "" && !selected && !a.named[l.EventID] {
			continue
		}
		s, err := sightingOf(l)
		if err != nil {
			return err
		}
		a.lines[l.EventID] = append(a.lines[l.EventID], archived{s, path, l.Erased()})
		if selected {
			a.selected = append(a.selected, l.EventID)
		}
		if original != "" {
			a.copies[original] = append(a.copies[original], l.EventID)
		}
	}
	return nil
}

// originalOf returns the event that a line is a copy of, or "". It follows the rules of find.sql.
func originalOf(l archive.Line) string {
	switch {
	case strings.HasPrefix(l.EventID, header.DeadLetterPrefix):
		return l.Text(event.OriginalIDKey)
	case l.Text(archive.AdoptedRowKey) == l.EventID:
		return l.Text(event.IDKey)
	}
	return cmp.Or(header.OriginalOf(l.EventID, l.Text), l.Text(event.CorrectsIDKey))
}

func (a *archives) selects(l archive.Line) bool {
	is := func(aggregateType, id string) bool {
		return id != "" && id == a.request.AggregateID && aggregateType == a.request.AggregateType
	}
	return is(l.AggregateType, l.AggregateID) || is(l.Text(event.AggregateTypeKey), l.Text(event.AggregateIDKey)) ||
		strings.HasPrefix(l.EventID, header.DeadLetterPrefix) && is(l.Text(archive.OriginalTypeKey), l.Text(archive.OriginalIDKey))
}

func sightingOf(l archive.Line) (sighting, error) {
	hash, err := l.Hash()
	s := sighting{EventID: l.EventID, State: stateArchived, Topic: l.Topic, Hash: cmp.Or(hash, new(archive.Checksum(nil))), original: originalOf(l)}
	if len(l.Receipts) > 0 {
		r := l.Receipts[0]
		s.Topic, s.Partition, s.Offset, s.OnBroker = cmp.Or(r.Topic, l.Topic), r.Partition, r.Offset, true
	}
	return s, err
}

// withCopies adds the aggregate's archived events and all archived copies to ids.
func (a *archives) withCopies(ids []string) []string {
	all := map[string]bool{}
	for next := slices.Concat(ids, a.selected); len(next) > 0; next = next[1:] {
		if id := next[0]; !all[id] {
			all[id] = true
			next = append(next, a.copies[id]...)
		}
	}
	return slices.Sorted(maps.Keys(all))
}

func (a *archives) sightings(ids []string) (sightings []sighting) {
	for _, id := range ids {
		if lines := a.lines[id]; len(lines) > 0 {
			sightings = append(sightings, lines[0].sighting)
		}
	}
	return sightings
}

// count returns how many lines of the events have content, and their files.
func (a *archives) count(ids []string) (lines int64, paths []string) {
	paths = []string{}
	for _, id := range ids {
		for _, l := range a.lines[id] {
			if !l.erased {
				lines, paths = lines+1, append(paths, l.path)
			}
		}
	}
	slices.Sort(paths)
	return lines, slices.Compact(paths)
}

// noteUnfinished must be called before the erasure's lock is taken. The lock waits for live writers, so the files that remain
// are those of dead ones.
func (a *archives) noteUnfinished() (err error) {
	a.unfinished, err = a.list(func(name string) bool { return strings.HasPrefix(name, archive.UnfinishedPrefix) })
	return err
}

// erase rewrites the files that have content of the events. It continues after a file has failed.
func (a *archives) erase(ctx context.Context, ids []string) (lines int64, rewritten []string, err error) {
	rewritten = []string{}
	for _, id := range ids { // a cleaner may have archived any of them since the search
		a.named[id] = true
	}
	if err := a.read(ctx); err != nil {
		return 0, rewritten, err
	}
	errs := []error{a.unreadable()}
	for _, path := range a.unfinished {
		if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	_, paths := a.count(ids)
	for _, path := range paths {
		if ctx.Err() != nil {
			break
		}
		n, err := a.rewrite(path)
		if err != nil {
			errs = append(errs, fmt.Errorf("archive %s: %w", path, err))
			continue
		}
		lines, rewritten = lines+n, append(rewritten, path)
	}
	return lines, rewritten, errors.Join(append(errs, ctx.Err())...)
}

// missing returns an error for each directory that this machine lacks.
func (a *archives) missing() (errs []error) {
	for _, dir := range a.dirs {
		if _, err := os.Stat(dir); err != nil {
			errs = append(errs, fmt.Errorf(`%s does not exist here. If another machine has it, erase there too. If it is gone, run "millrace retention forget-archive".`, dir))
		}
	}
	return errs
}

func (a *archives) unreadable() error {
	var errs []error
	for _, path := range slices.Sorted(maps.Keys(a.searched)) {
		if err := a.searched[path]; err != nil && !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, fmt.Errorf("archive %s cannot be searched: repair or delete it: %w", path, err))
		}
	}
	return errors.Join(errs...)
}

func (a *archives) rewrite(path string) (erased int64, err error) {
	old, err := os.ReadFile(path) //nolint:gosec // the operator names the directory
	if err != nil {
		return 0, err
	}
	lines, err := archive.Unpack(old)
	if err != nil {
		return 0, err
	}
	for n, line := range lines {
		l, err := archive.Read(line)
		if err != nil {
			return 0, err
		}
		if !a.named[l.EventID] || l.Erased() {
			continue
		}
		if lines[n], err = archive.Erase(line); err != nil {
			return 0, err
		}
		erased++
	}
	content, err := archive.Pack(lines)
	if err != nil {
		return 0, err
	}
	return erased, archive.Replace(path, old, content)
}
