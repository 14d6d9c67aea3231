package command

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/jedib0t/go-pretty/v6/text"
	"golang.org/x/term"
)

// The values of --output.
const (
	OutputTable     = "table"
	outputJSON      = "json"
	OutputJSONLines = "jsonl"
)

// Document prints one result in the format of --output, and ends the progress display. For people, each section fills one table.
// After the first section, tables without rows are left out.
func (a *App) Document(v any, sections ...func(t table.Writer)) error {
	a.Progress().Finish()
	encoder := Encoder(a.Stdout)
	switch a.Output {
	case outputJSON:
		encoder.SetIndent("", "  ")
		return encoder.Encode(v)
	case OutputJSONLines:
		return encoder.Encode(v)
	default:
		return a.printTables(sections)
	}
}

// Listing prints report like Document. With --output jsonl, it prints each of the things on its own line instead.
func Listing[T any](a *App, things []T, report any, sections ...func(t table.Writer)) error {
	if a.Output != OutputJSONLines {
		return a.Document(report, sections...)
	}
	for _, thing := range things {
		if err := a.Document(thing); err != nil {
			return err
		}
	}
	return nil
}

// printTables uses colours if stdout is a terminal and NO_COLOR is not set.
func (a *App) printTables(sections []func(table.Writer)) error {
	text.EnableColors()
	if os.Getenv("NO_COLOR") != "" || os.Getenv("TERM") == "dumb" || !terminal(a.Stdout) {
		text.DisableColors()
	}
	var tables []string
	for n, show := range sections {
		t := newTable(widthOf(a.Stdout))
		show(t)
		if n == 0 || t.Length() > 0 {
			tables = append(tables, t.Render())
		}
	}
	_, err := fmt.Fprintln(a.Stdout, strings.Join(tables, "\n\n"))
	return err
}

// terminal reports whether w is a terminal.
func terminal(w io.Writer) bool {
	file, ok := w.(*os.File)
	return ok && term.IsTerminal(int(file.Fd()))
}

// Count formats two numbers for one table cell.
func Count(n, of int) string { return fmt.Sprintf("%d, %d", n, of) }

// Seconds returns d in seconds, truncated to whole milliseconds.
func Seconds(d time.Duration) float64 { return float64(d.Milliseconds()) / 1000 }

// PayloadJSON is a payload in JSON output. Valid JSON appears unchanged, and other bytes appear in base64. A tombstone has neither.
type PayloadJSON struct {
	Payload       json.RawMessage `json:"payload"`
	PayloadBase64 any             `json:"payload_base64,omitempty"` // a []byte; the type any keeps an empty payload in the output
	Tombstone     bool            `json:"tombstone,omitempty"`
	Erased        bool            `json:"-"`
}

// ShowPayload prepares a payload for JSON output. A nil value is a tombstone.
func ShowPayload(value []byte) PayloadJSON {
	switch {
	case value == nil:
		return PayloadJSON{Tombstone: true}
	case json.Valid(value) && utf8.Valid(value):
		return PayloadJSON{Payload: value}
	default:
		return PayloadJSON{PayloadBase64: append([]byte{}, value...)}
	}
}

// Inexact reports whether a reader of the JSON output would get other bytes than the payload has. The output has no spaces, and
// escapes invisible characters.
func (p PayloadJSON) Inexact() bool {
	var compact bytes.Buffer
	if p.Payload == nil || json.Compact(&compact, p.Payload) != nil {
		return false
	}
	return !bytes.Equal(escapeJSON(compact.Bytes()), p.Payload)
}

// Cell returns the payload for a table.
func (p PayloadJSON) Cell() string {
	switch {
	case p.Erased:
		return "(erased)"
	case p.Tombstone:
		return "(tombstone)"
	case p.PayloadBase64 != nil:
		return "(not JSON; see --json)"
	}
	return string(p.Payload)
}

// TextOrBase64 returns a string for valid UTF-8, nil for nil, and {"base64": ...} for other bytes.
func TextOrBase64(value []byte) any {
	switch {
	case value == nil:
		return nil
	case utf8.Valid(value):
		return string(value)
	default:
		return map[string][]byte{"base64": value}
	}
}
