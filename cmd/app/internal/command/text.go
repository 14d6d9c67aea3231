package command

import (
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/jedib0t/go-pretty/v6/text"
)

// Ids, headers and errors come from events, so they could send commands to a terminal or reorder a line. Tables, messages, logs
// and JSON all pass through this file.

// Printable escapes the unprintable characters in a text, except line ends.
func Printable(s string) string {
	var b strings.Builder
	for _, r := range s {
		if r == '\n' || unicode.IsPrint(r) {
			b.WriteRune(r)
		} else {
			b.WriteString(strings.Trim(strconv.QuoteRune(r), "'"))
		}
	}
	return b.String()
}

// Painted is a cell with this program's colours. A table escapes the text of every other cell.
type Painted string

// Paint gives a value a colour, if the table has colours.
func Paint(colour text.Color, v any) Painted { return Painted(colour.Sprint(Printable(fmt.Sprint(v)))) }

// Verdict formats a count of faults: green if it is 0, red otherwise.
func Verdict(n int) Painted {
	if n == 0 {
		return Paint(text.FgGreen, n)
	}
	return Paint(text.FgRed, n)
}

// Brief keeps this many characters from each end of a text. The end of an error has its cause.
const briefStart, briefEnd = 130, 70

// Brief makes one short line of a text, so that one event cannot fill a list. Show the whole text where one event is shown.
func Brief(s string) string {
	runes := []rune(strings.ReplaceAll(s, "\n", `\n`))
	if cut := len(runes) - briefStart - briefEnd; cut > briefEnd {
		return fmt.Sprintf("%s [%d more characters] %s", string(runes[:briefStart]), cut, string(runes[briefStart+cut:]))
	}
	return string(runes)
}

// JSONWriter writes JSON with escapes for the invisible characters that encoding/json leaves in strings, such as U+009B and U+202E.
// The values stay the same. Each write must have whole characters.
type JSONWriter struct{ io.Writer }

func (w JSONWriter) Write(p []byte) (int, error) {
	if _, err := w.Writer.Write(escapeJSON(p)); err != nil {
		return 0, err
	}
	return len(p), nil
}

func escapeJSON(p []byte) []byte {
	var escaped []byte
	copied := 0
	for at, r := range string(p) {
		if r <= '~' || unicode.IsGraphic(r) { // so is the rune of an invalid byte
			continue
		}
		escaped, copied = append(escaped, p[copied:at]...), at+utf8.RuneLen(r)
		for _, unit := range utf16.Encode([]rune{r}) {
			escaped = fmt.Appendf(escaped, `\u%04x`, unit)
		}
	}
	if copied == 0 {
		return p
	}
	return append(escaped, p[copied:]...)
}

// Encoder returns the encoder for JSON that a command prints.
func Encoder(w io.Writer) *json.Encoder {
	encoder := json.NewEncoder(JSONWriter{w})
	encoder.SetEscapeHTML(false)
	return encoder
}
