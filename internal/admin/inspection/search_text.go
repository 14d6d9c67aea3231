package inspection

// This file decides whether a payload contains a text. People copy the text from a page, which indents JSON and shows control
// characters as escapes, and paste it into a field, which turns line breaks into spaces. So:
//
//   - White space matches any white space. Around the punctuation of JSON, it may also be missing from the text or from the payload.
//   - White space at an end of the text only says that a word or a number ends there.
//   - An escape such as \r matches itself, or the character that it stands for.
//
// PostgreSQL and Go apply the same two checks. The parts of the text that can be spelled in only one way must occur in order, which is
// fast. Only then must the regular expressions match. They read the payload in PostgreSQL's format "escape", because it may be no text.

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// hasTextSQL is the term {{has_text COLUMN}}: the column contains the text that payload_text.sql has stored.
const hasTextSQL = `(case when ${1} like (select decode(current_setting('millrace.contains'), 'hex'))
  then (select current_setting('millrace.patterns') = '') or encode(${1}, 'escape') ~ all(array(
       select convert_from(decode(pattern, 'hex'), 'UTF8') from unnest(string_to_array(current_setting('millrace.patterns'), ',')) pattern))
  else false end)`

var hasText = regexp.MustCompile(`\{\{has_text ([a-z.]+)\}\}`)

const (
	whiteSpace = " \t\r\n"
	someSpace  = `[ \t\r\n]+`
	anySpace   = `[ \t\r\n]*`

	// PostgreSQL refuses a long expression, and needs stack for each part. So each expression has a stretch of the text, which overlaps
	// with the next one.
	stretch, overlap = 256, 32
	maxParts         = 200
)

var (
	// jsonString also matches a string whose end is cut off.
	jsonString = regexp.MustCompile(`(?s)"(?:[^"\\]|\\.)*(?:"|\\?$)`)
	// betweenStrings matches what JSON can have outside its strings. A word may be cut at either end.
	betweenStrings = regexp.MustCompile(`^(?:r?ue|a?l?se|u?l?l)?(?:[\s{}\[\]:,0-9.eE+-]|true|false|null)*(?:tr?u?|fa?l?s?|nu?l?)?$`)
	shownEscape    = regexp.MustCompile(`^\\(?:[abfrv]|x[0-9a-f]{2}|u[0-9a-f]{4})`)
	likeQuoting    = strings.NewReplacer(`\`, `\\`, "%", `\%`, "_", `\_`)
)

// wantedText is a text that a payload must contain. The zero value matches every payload.
type wantedText struct {
	parts    []string
	patterns []string // none if the text can be spelled in only one way

	compiled []*regexp.Regexp // as many of patterns as in has needed
}

func newWantedText(text string) (w wantedText) {
	inner := strings.Trim(text, whiteSpace)
	if inner == "" {
		return wantedText{parts: []string{text}}
	}
	var (
		atoms []string // of the expression
		part  []byte
		plain = true
	)
	varies := func(atom string) {
		if len(part) > 0 {
			w.parts = append(w.parts, string(part))
		}
		atoms, part, plain = append(atoms, atom), nil, false
	}
	if !strings.HasPrefix(text, inner) && isAlphanumeric(inner[0]) {
		varies(`(?:^|[^0-9A-Za-z])`)
	}
	punctuation := jsonPunctuation(inner)
	var size int
	for at := 0; at < len(inner); at += size {
		rest := inner[at:]
		if size = len(rest) - len(strings.TrimLeft(rest, whiteSpace)); size > 0 {
			if !punctuation[at-1] && !punctuation[at+size] {
				varies(someSpace)
			}
			continue
		}
		if at > 0 && (punctuation[at] || punctuation[len(strings.TrimRight(inner[:at], whiteSpace))-1]) {
			varies(anySpace)
		}
		escape := shownEscape.FindString(rest[:min(len(rest), len(`\u0000`))])
		if character, err := strconv.Unquote(`"` + escape + `"`); err == nil && escape != "" {
			varies("(?:" + literal(escape) + "|" + literal(character) + ")")
			size = len(escape)
			continue
		}
		atoms, part, size = append(atoms, literal(rest[:1])), append(part, rest[0]), 1
	}
	if !strings.HasSuffix(text, inner) && len(part) > 0 && isAlphanumeric(part[len(part)-1]) {
		varies(`(?:$|[^0-9A-Za-z])`)
	}
	w.parts = append(w.parts, string(part))
	w.parts = w.parts[:min(len(w.parts), maxParts)]
	for at := 0; !plain && at < len(atoms); at += stretch {
		w.patterns = append(w.patterns, strings.Join(atoms[at:min(at+stretch+overlap, len(atoms))], ""))
	}
	return w
}

// jsonPunctuation marks the brackets, colons and commas outside strings, if the text can be a piece of JSON.
func jsonPunctuation(text string) []bool {
	marks := make([]bool, len(text))
	for _, opening := range []string{"", `"`} { // the piece may begin inside a string
		whole := opening + text
		if slices.ContainsFunc(jsonString.Split(whole, -1), func(part string) bool { return !betweenStrings.MatchString(part) }) {
			continue
		}
		blanked := jsonString.ReplaceAllStringFunc(whole, func(s string) string { return strings.Repeat(" ", len(s)) })
		for at, b := range []byte(blanked[len(opening):]) {
			marks[at] = marks[at] || strings.IndexByte("{}[]:,", b) >= 0
		}
	}
	return marks
}

func isAlphanumeric(b byte) bool {
	return '0' <= b && b <= '9' || 'a' <= b && b <= 'z' || 'A' <= b && b <= 'Z'
}

func literal(text string) string { return regexp.QuoteMeta(string(escaped([]byte(text)))) }

// escaped does the same as PostgreSQL's encode(data, 'escape').
func escaped(data []byte) (text []byte) {
	for _, b := range data {
		switch {
		case b == 0 || b >= 0x80:
			text = fmt.Appendf(text, `\%03o`, b)
		case b == '\\':
			text = append(text, b, b)
		default:
			text = append(text, b)
		}
	}
	return text
}

// args returns the parameters of payload_text.sql.
func (w *wantedText) args() []any {
	like := "%"
	for _, part := range w.parts {
		like += likeQuoting.Replace(part) + "%"
	}
	patterns := make([]string, len(w.patterns))
	for n, pattern := range w.patterns {
		patterns[n] = hex.EncodeToString([]byte(pattern))
	}
	return []any{hex.EncodeToString([]byte(like)), strings.Join(patterns, ",")}
}

// in reports whether the payload contains the text.
func (w *wantedText) in(payload []byte) bool {
	rest := payload
	for _, part := range w.parts {
		var found bool
		if _, rest, found = bytes.Cut(rest, []byte(part)); !found {
			return false
		}
	}
	if len(w.patterns) > 0 {
		payload = escaped(payload)
	}
	for n, pattern := range w.patterns {
		if n == len(w.compiled) {
			w.compiled = append(w.compiled, regexp.MustCompile(pattern)) // everything that the user has typed is quoted
		}
		if !w.compiled[n].Match(payload) {
			return false
		}
	}
	return true
}
