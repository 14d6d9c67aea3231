package usertext

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// ByteOrderMark begins the text files of some editors and shells.
const ByteOrderMark = "\ufeff"

const bufferSize = 64 << 10

// Text reads UTF-8, or UTF-16 with a byte order mark, and drops that mark. It unpacks a file whose name ends in .gz; the name may be empty.
// Bytes that are not UTF-8 stay as they are, so check the result with UTF8.
func Text(name string, source io.Reader) (_ *bufio.Reader, err error) {
	if strings.EqualFold(filepath.Ext(name), ".gz") {
		if source, err = gzip.NewReader(source); err != nil {
			return nil, fmt.Errorf("the name ends in .gz, but the file cannot be unpacked: %s", err) //nolint:errorlint // its io.EOF is no ordinary end
		}
	}
	return bufio.NewReaderSize(transform.NewReader(source, unicode.BOMOverride(transform.Nop)), bufferSize), nil
}

// ReadAll reads to the end, but stops with an error after limit bytes.
func ReadAll(r io.Reader, limit int) ([]byte, error) {
	content, err := io.ReadAll(io.LimitReader(r, int64(limit)+1))
	if err == nil && len(content) > limit {
		return nil, fmt.Errorf("the file has more than %d bytes, which is the limit: check that it is the right file", limit)
	}
	return content, err
}

// ReadText returns all of Text, up to limit bytes.
func ReadText(name string, r io.Reader, limit int) ([]byte, error) {
	text, err := Text(name, r)
	if err != nil {
		return nil, err
	}
	return ReadAll(text, limit)
}

// ReadFile is ReadText for a named file.
func ReadFile(name string, limit int) ([]byte, error) {
	file, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return ReadText(name, file, limit)
}

// UTF8 returns an error with the place of the first byte that is not UTF-8. The text begins on the given line of its file.
func UTF8(text []byte, line int) error {
	if utf8.Valid(text) {
		return nil
	}
	for i := 0; ; {
		r, size := utf8.DecodeRune(text[i:])
		if r == utf8.RuneError && size == 1 {
			return fmt.Errorf("not UTF-8 at %s: save the file as UTF-8", Place(text, line, i))
		}
		i += size
	}
}

// Place names the line and column of a byte. The text begins on the given line of its file.
func Place(text []byte, line, offset int) string {
	before := text[:offset]
	column := utf8.RuneCount(before[bytes.LastIndexByte(before, '\n')+1:]) + 1
	return fmt.Sprintf("line %d, column %d", line+bytes.Count(before, []byte("\n")), column)
}
