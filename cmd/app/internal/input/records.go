package input

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"

	"github.com/millrace-go/millrace/internal/format/usertext"
)

// maxRecord is the longest accepted record. By default, no broker accepts an event of this size.
const maxRecord = 16 << 20

var (
	errTooLong  = fmt.Errorf("longer than %d bytes: write one object a line, and keep large data outside the event", maxRecord)
	errCutOff   = errors.New("the file ends inside an array or object: add the missing bracket, or copy the file again")
	errOpenText = errors.New("a string does not end on its line, so the rest of the file cannot be read: add the missing quote")

	// spread matches the start of an array of objects, or of an object that is indented over several lines.
	spread = regexp.MustCompile(`^(\[[ \t]*[{\]\r\n]|\{[ \t\r]*\n)`)
)

// ErrOnlyCR explains a file whose lines no command can split.
var ErrOnlyCR = errors.New("the lines end with CR alone: save the file with LF or CRLF")

// Record is one line of a file, or one element of an array.
type Record struct {
	Line int    // where it begins, from 1
	Text []byte // without outer spaces, and not checked to be JSON
	Err  error  // why it cannot be read
}

// Records splits JSON lines, a JSON array or a series of indented objects, in any encoding that usertext.Text reads.
// It skips blank lines and lines that begin with # or //.
type Records struct {
	name   string
	source io.Reader
	r      *bufio.Reader
	line   int

	begun, ended bool
	bracketed    bool // brackets end a record, and line ends do not
	inArray      bool
}

// NewRecords returns the records of the file with that name, which source reads.
func NewRecords(name string, source io.Reader) *Records {
	return &Records{name: name, source: source, line: 1}
}

// Next returns the next record. The error is io.EOF or context.Canceled. If the rest of the file cannot be read, one last record
// has the cause.
func (r *Records) Next() (Record, error) {
	if r.ended {
		return Record{}, io.EOF
	}
	record, err := r.next()
	if errors.Is(err, io.EOF) && r.inArray {
		err = errCutOff
	} else if errors.Is(err, io.ErrUnexpectedEOF) {
		err = errors.New("the packed file is cut off: copy it again")
	}
	r.ended = err != nil
	if err == nil || errors.Is(err, io.EOF) || errors.Is(err, context.Canceled) {
		return record, err
	}
	return Record{Line: r.line, Err: err}, nil
}

func (r *Records) next() (_ Record, err error) {
	if r.r == nil {
		if r.r, err = usertext.Text(r.name, r.source); err != nil {
			return Record{}, err
		}
	}
	for {
		start, err := r.r.Peek(1)
		if err != nil {
			return Record{}, err
		}
		c := start[0]
		if !r.begun && (c == '[' || c == '{') {
			if r.bracketed, err = r.isSpread(); err != nil {
				return Record{}, err
			}
			r.begun = true
		}
		switch {
		case c == '\n':
			r.line++
		case c == ' ', c == '\t', c == '\r', r.bracketed && c == ',':
		case r.bracketed && c == '[' && !r.inArray, c == ']' && r.inArray:
			r.inArray = !r.inArray
		case r.bracketed && c == '{', r.inArray && c != '#' && c != '/':
			return r.readValue()
		default:
			record, err := r.readLine()
			skipped := len(record.Text) == 0 || record.Text[0] == '#' || bytes.HasPrefix(record.Text, []byte("//"))
			if err != nil || record.Err != nil || !skipped {
				return record, err
			}
			continue
		}
		if _, err := r.r.Discard(1); err != nil {
			return Record{}, err
		}
	}
}

// isSpread looks at the first character after the opening bracket.
func (r *Records) isSpread() (bool, error) {
	for n := 2; ; n++ {
		start, err := r.r.Peek(n)
		if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, bufio.ErrBufferFull) {
			return false, err
		}
		if len(start) < n || !bytes.ContainsAny(start[n-1:], " \t\r") {
			return spread.Match(start), nil
		}
	}
}

func (r *Records) readLine() (Record, error) {
	record := Record{Line: r.line}
	for {
		part, err := r.r.ReadSlice('\n')
		record.add(part...)
		if errors.Is(err, bufio.ErrBufferFull) {
			continue
		}
		if err != nil && !errors.Is(err, io.EOF) {
			return Record{}, err
		}
		r.line++
		// Joined files have a byte order mark in the middle, and the copy command of Windows ends them with Ctrl-Z.
		record.Text = bytes.TrimSpace(bytes.Trim(record.Text, usertext.ByteOrderMark+"\x1a"))
		if !bytes.HasPrefix(record.Text, []byte("{")) && bytes.Contains(record.Text, []byte("\r{")) {
			record.Err = ErrOnlyCR // a comment would otherwise hide the whole file
		}
		return record, nil
	}
}

// readValue only counts brackets. Unlike json.Decoder, it bounds memory and continues after an element with a mistake.
func (r *Records) readValue() (Record, error) {
	record := Record{Line: r.line}
	depth, quoted, escaped := 0, false, false
	for {
		c, err := r.r.ReadByte()
		switch {
		case errors.Is(err, io.EOF):
			r.line = record.Line
			return Record{}, errCutOff
		case err != nil:
			return Record{}, err
		case quoted && c == '\n':
			return Record{}, errOpenText
		case quoted:
			quoted, escaped = escaped || c != '"', !escaped && c == '\\'
		case depth == 0 && (c == ',' || c == ']' || c == '\n'):
			record.Text = bytes.TrimSpace(record.Text)
			return record, r.r.UnreadByte()
		case c == '\n':
			r.line++
		case c == '"':
			quoted = true
		case c == '{', c == '[':
			depth++
		case c == '}', c == ']':
			if depth--; depth <= 0 {
				record.add(c)
				return record, nil
			}
		}
		record.add(c)
	}
}

func (r *Record) add(part ...byte) {
	switch {
	case r.Err != nil:
	case len(r.Text)+len(part) > maxRecord:
		r.Text, r.Err = nil, errTooLong
	default:
		r.Text = append(r.Text, part...)
	}
}
