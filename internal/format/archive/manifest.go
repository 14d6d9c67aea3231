package archive

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// ErrDamaged means that an archive is damaged or incomplete.
var ErrDamaged = errors.New("the archive is damaged")

// Manifest describes one archive file, and is stored beside it. If a file has no manifest, its events were not deleted.
type Manifest struct {
	File          string    `json:"file"`
	SHA256        string    `json:"sha256"`
	Rows          int       `json:"rows"`
	FirstPosition int64     `json:"first_position"`
	LastPosition  int64     `json:"last_position"`
	FirstTime     time.Time `json:"first_time"` // of the events, when they were written
	LastTime      time.Time `json:"last_time"`
	ArchivedAt    time.Time `json:"archived_at"`
}

// Listing is what a directory holds, in the order of the names.
type Listing struct {
	Manifests []Manifest
	Invalid   []error  // one for each manifest that cannot be read
	Orphans   []string // files without a manifest: either it was lost, or their cleaner died before it deleted their events
}

// List reads the manifests in dir.
func List(dir string) (l Listing, err error) {
	files, err := os.ReadDir(dir)
	if err != nil {
		return l, err
	}
	names := make(map[string]bool, len(files))
	for _, file := range files {
		names[file.Name()] = true
	}
	for _, file := range files {
		switch name := file.Name(); {
		case strings.HasSuffix(name, Suffix) && !names[manifestOf(name)]:
			l.Orphans = append(l.Orphans, name)
		case strings.HasSuffix(name, ManifestSuffix):
			if m, err := readManifest(dir, name); err != nil {
				l.Invalid = append(l.Invalid, err)
			} else {
				l.Manifests = append(l.Manifests, m)
			}
		}
	}
	return l, nil
}

// Manifests returns the manifests in dir, sorted by file name and therefore oldest first. It returns ErrDamaged for an invalid one.
func Manifests(dir string) ([]Manifest, error) {
	listing, err := List(dir)
	if err == nil && len(listing.Invalid) > 0 {
		err = listing.Invalid[0]
	}
	if err != nil {
		return nil, err
	}
	return listing.Manifests, nil
}

func readManifest(dir, name string) (m Manifest, err error) {
	content, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil {
		return m, err
	}
	if err := json.Unmarshal(content, &m); err != nil || m.File != filepath.Base(m.File) || !strings.HasSuffix(m.File, Suffix) {
		return m, fmt.Errorf("%w: %s is not a valid manifest", ErrDamaged, name)
	}
	return m, nil
}

// Lines checks the manifest's file and returns its lines.
func (m Manifest) Lines(dir string) ([][]byte, error) {
	path := filepath.Join(dir, m.File)
	content, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	if sum := Checksum(content); sum != m.SHA256 && !Vouched(path, sum) { // an erasure may have rewritten it since
		return nil, fmt.Errorf("%w: %s does not match its manifest", ErrDamaged, m.File)
	}
	lines, err := Unpack(content)
	if err != nil {
		return nil, fmt.Errorf("%w: %s: %w", ErrDamaged, m.File, err)
	}
	if len(lines) != m.Rows {
		return nil, fmt.Errorf("%w: %s has %d events, not %d", ErrDamaged, m.File, len(lines), m.Rows)
	}
	return lines, nil
}
