package input

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/millrace-go/millrace/internal/format/usertext"
)

// OnlyCR explains a file whose lines no command can split.
const OnlyCR = "the lines end with CR alone: save the file with LF or CRLF"

const maxFields = 100_000

// CheckJSON explains why text is not one JSON value in UTF-8. The text begins on the given line of its file. The error quotes
// one character at most, because a payload may be confidential.
func CheckJSON(text []byte, line int) error {
	if err := usertext.UTF8(text, line); err != nil || json.Valid(text) {
		return err
	}
	if len(bytes.TrimSpace(text)) == 0 {
		return errors.New("not JSON: the file is empty")
	}
	err := json.Unmarshal(text, new(struct{}))
	syntax, ok := errors.AsType[*json.SyntaxError](err)
	if !ok {
		return err
	}
	at := max(int(syntax.Offset)-1, 0)
	for at > 0 && !utf8.RuneStart(text[at]) { // from Go 1.27 on, the offset lies behind the whole character
		at--
	}
	return fmt.Errorf("not JSON at %s: %s", usertext.Place(text, line, at), mistake(text[:at], text[at:], syntax.Error()))
}

var foreignWord = regexp.MustCompile(`^(NaN|Infinity|None|True|False|TRUE|FALSE|NULL|undefined)\b`)

// mistake names the usual causes of a syntax error at the start of rest.
func mistake(before, rest []byte, parser string) string {
	r, _ := utf8.DecodeRune(rest)
	switch {
	case strings.Contains(parser, "unexpected end"):
		return "it ends too early: add the missing quote or bracket, or join the lines of the object"
	case strings.Contains(parser, "max depth"):
		return "it has more than 10000 levels: nest it less deeply"
	case strings.Contains(parser, "escape"):
		return `a backslash begins no escape: write \\ for a backslash`
	case strings.Contains(parser, "in string"):
		return fmt.Sprintf("a string contains the control character %q: escape it, or add the missing quote", r)
	case strings.ContainsRune("“”„‘’«»", r):
		return fmt.Sprintf(`%c is a curly quote: write " instead`, r)
	case r == '\'':
		return `a single quote: write " instead`
	case bytes.HasPrefix(rest, []byte("```")):
		return "a Markdown code fence: remove that line"
	case r == '/', r == '#':
		return "a comment: remove it"
	case (r == '}' || r == ']') && bytes.HasSuffix(bytes.TrimSpace(before), []byte(",")), string(rest) == ",":
		return "a trailing comma: remove it"
	case foreignWord.Match(rest):
		return fmt.Sprintf("JSON has no %s: write a number, a string, true, false or null", foreignWord.Find(rest))
	case r >= utf8.RuneSelf:
		return fmt.Sprintf("the character %#U is outside a string: remove it", r)
	case strings.Contains(parser, "after top-level") && bytes.HasSuffix(before, []byte("\r")):
		return OnlyCR
	case strings.Contains(parser, "after top-level"):
		return "something follows the JSON value: remove it, or give each event its own line"
	case strings.Contains(parser, "beginning of"):
		return fmt.Sprintf("%q is unexpected: put names and strings in double quotes", r)
	}
	return parser + ": check the commas, colons and quotes"
}

// Fields checks that the record is a JSON object, and splits it like Object.
func (r Record) Fields() (map[string]json.RawMessage, error) {
	if r.Err != nil {
		return nil, r.Err
	}
	if !bytes.HasPrefix(r.Text, []byte("{")) {
		return nil, fmt.Errorf("not a JSON object, it looks like %s: write one {...} a line, or begin a comment with #", looksLike(r.Text))
	}
	if err := CheckJSON(r.Text, r.Line); err != nil {
		return nil, err
	}
	return Object(r.Text)
}

var yamlLine = regexp.MustCompile(`^(---|- |\w+:( |$))`)

func looksLike(text []byte) string {
	switch {
	case bytes.IndexByte(text, 0) >= 0 || !utf8.Valid(text):
		return "binary data, or text that is not UTF-8"
	case bytes.HasPrefix(text, []byte("[")):
		return "an array"
	case bytes.HasPrefix(text, []byte("<")):
		return "XML or HTML"
	case bytes.HasPrefix(text, []byte(`"{`)):
		return "JSON in quotes, as a CSV export writes it"
	case bytes.HasPrefix(text, []byte("```")):
		return "a Markdown code fence"
	case yamlLine.Match(text):
		return "YAML"
	case bytes.Contains(text, []byte(`":`)) && !bytes.Contains(text, []byte(`"":`)):
		return "a part of an object"
	case bytes.ContainsAny(text, ",;\t"):
		return "CSV"
	}
	return "plain text"
}

// Object splits valid JSON into its raw fields. Unlike json.Unmarshal, it is case-sensitive and refuses duplicate names.
func Object(text []byte) (map[string]json.RawMessage, error) {
	decoder := json.NewDecoder(bytes.NewReader(text))
	if start, err := decoder.Token(); err != nil || start != json.Delim('{') {
		return nil, errors.New(`not a JSON object: write {"name": "value"}`)
	}
	fields := map[string]json.RawMessage{}
	for decoder.More() {
		token, err := decoder.Token()
		if err != nil {
			return nil, err
		}
		name, _ := token.(string)
		if _, twice := fields[name]; twice {
			return nil, fmt.Errorf("field %s is there twice: remove one", usertext.Quote(name))
		}
		if len(fields) == maxFields {
			return nil, fmt.Errorf("more than %d fields: check that it is the right file", maxFields)
		}
		var value json.RawMessage
		if err := decoder.Decode(&value); err != nil {
			return nil, err
		}
		fields[name] = value
	}
	return fields, nil
}

// String reads a field that must be a string.
func String(name string, value json.RawMessage) (string, error) {
	var text string
	if json.Unmarshal(value, &text) != nil || value[0] != '"' {
		return "", fmt.Errorf(`%s must be a string, such as "4711", but is %s`, name, Describe(value))
	}
	if LoneSurrogate(value) {
		return "", fmt.Errorf("%s: escapes half a character (a lone surrogate): write the whole character", name)
	}
	return text, nil
}

// Whole reads a field that must be a whole number. Spreadsheets also write 1 as 1.0 or "1".
func Whole(value json.RawMessage) (int64, error) {
	return usertext.Whole(strings.Trim(string(value), `"`))
}

// Describe returns a short value as typed, and the kind of any other.
func Describe(value json.RawMessage) string {
	switch {
	case value[0] == '{':
		return "an object"
	case value[0] == '[':
		return "an array"
	case len(value) > 60:
		return fmt.Sprintf("a value of %d bytes", len(value))
	}
	return string(value)
}

// LoneSurrogate says whether JSON text escapes half a character, as in "\ud800". encoding/json would put U+FFFD in its
// place, and two different texts could become one.
func LoneSurrogate(text []byte) bool {
	for i := 0; i < len(text); i++ {
		if text[i] != '\\' {
			continue
		}
		r, escaped := escape(text[i:])
		switch {
		case !escaped:
			i++ // the escaped character cannot start another escape
		case !utf16.IsSurrogate(r):
			i += 5
		default:
			low, escaped := escape(text[min(i+6, len(text)):])
			if !escaped || utf16.DecodeRune(r, low) == '\uFFFD' {
				return true
			}
			i += 11
		}
	}
	return false
}

// escape decodes the \uXXXX sequence at the start of text, if there is one.
func escape(text []byte) (rune, bool) {
	if len(text) < 6 || text[0] != '\\' || text[1] != 'u' {
		return 0, false
	}
	unit, err := strconv.ParseUint(string(text[2:6]), 16, 16)
	return rune(unit), err == nil
}
