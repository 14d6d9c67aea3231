// Package archive reads and writes the files of an archive, for retention, erasure and refill. A file has one event on each line, as JSON
// compressed with gzip. The manifest beside it has its checksum.
package archive

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
)

const (
	// Suffix ends the name of a file of events.
	Suffix = ".jsonl.gz"
	// ManifestSuffix replaces Suffix in the name of its manifest.
	ManifestSuffix = ".manifest.json"
	// UnfinishedPrefix begins the name of a file that is being written, or whose writer has died.
	UnfinishedPrefix = ".unfinished-"

	// nextSuffix follows the name of a manifest that waits for its rewritten file.
	nextSuffix = ".next"
)

// Pack returns the content of a file with these lines.
func Pack(lines [][]byte) ([]byte, error) {
	var packed bytes.Buffer
	zip := gzip.NewWriter(&packed)
	for _, line := range lines {
		if _, err := zip.Write(append(line, '\n')); err != nil {
			return nil, err
		}
	}
	err := zip.Close()
	return packed.Bytes(), err
}

// Checksum returns the checksum of a file's content, as a manifest has it.
func Checksum(content []byte) string {
	sum := sha256.Sum256(content)
	return hex.EncodeToString(sum[:])
}

// Unpack returns the lines of a file's content, without their ends.
func Unpack(content []byte) ([][]byte, error) {
	zip, err := gzip.NewReader(bytes.NewReader(content))
	if err != nil {
		return nil, err
	}
	var lines [][]byte
	for reader := bufio.NewReader(zip); ; {
		line, err := reader.ReadBytes('\n')
		if errors.Is(err, io.EOF) && len(line) == 0 {
			return lines, nil
		}
		if err != nil {
			return nil, err
		}
		lines = append(lines, line[:len(line)-1])
	}
}

// Write writes a file atomically and durably. Only its owner may read it.
func Write(path string, content []byte) error { return write(path, content, nil) }

// write gives the file the mode and the owner of like, unless that is nil.
func write(path string, content []byte, like fs.FileInfo) error {
	file, err := os.CreateTemp(filepath.Dir(path), UnfinishedPrefix+"*")
	if err != nil {
		return err
	}
	_, err = file.Write(content)
	if err == nil && like != nil {
		err = errors.Join(file.Chmod(like.Mode().Perm()), giveToOwner(file, like))
	}
	if err == nil {
		err = file.Sync()
	}
	if err = errors.Join(err, file.Close()); err == nil {
		err = os.Rename(file.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(file.Name()))
	}
	return syncDirectory(path)
}

// Remove removes a file after its manifest.
func Remove(path string) error { return errors.Join(os.Remove(manifestOf(path)), os.Remove(path)) }

func syncDirectory(of string) error {
	if runtime.GOOS == "windows" {
		return nil // Windows refuses to flush a directory that is open for reading
	}
	d, err := os.Open(filepath.Dir(of))
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// Replace gives a file another content, and its manifest the checksum of that. A file that did not match its manifest still does not.
//
// Two files cannot be replaced in one step. So the next manifest is written first under another name, and Vouched accepts both.
func Replace(path string, old, content []byte) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if err := finish(path, old); err != nil {
		return err
	}
	manifest, err := os.ReadFile(manifestOf(path))
	if errors.Is(err, fs.ErrNotExist) { // its cleaner died before it wrote one
		return write(path, content, info)
	}
	if err != nil {
		return err
	}
	manifest = bytes.Replace(manifest, quoted(Checksum(old)), quoted(Checksum(content)), 1)
	if err := write(manifestOf(path)+nextSuffix, manifest, info); err != nil {
		return err
	}
	if err := write(path, content, info); err != nil {
		return err
	}
	return finish(path, content)
}

// finish ends a Replace, which may have been interrupted, of the file that has this content now.
func finish(path string, content []byte) error {
	next := manifestOf(path) + nextSuffix
	manifest, err := os.ReadFile(next)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case bytes.Contains(manifest, quoted(Checksum(content))):
		err = os.Rename(next, manifestOf(path))
	default:
		err = os.Remove(next)
	}
	return errors.Join(err, syncDirectory(path))
}

// Vouched reports whether the file's manifest has this checksum now, or is about to get it.
func Vouched(path, checksum string) bool {
	for _, name := range []string{manifestOf(path) + nextSuffix, manifestOf(path)} { // in the direction of the rename
		if manifest, err := os.ReadFile(name); err == nil && bytes.Contains(manifest, quoted(checksum)) {
			return true
		}
	}
	return false
}

func quoted(checksum string) []byte { return []byte(`"` + checksum + `"`) }

func manifestOf(path string) string { return strings.TrimSuffix(path, Suffix) + ManifestSuffix }
