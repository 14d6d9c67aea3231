package format_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/format/useryaml"
)

func readYAML(text string) (useryaml.Document, error) {
	return useryaml.Read([]byte(text), func(string) bool { return true })
}

func TestYAMLIsReadAsTyped(t *testing.T) {
	type values = map[string]any
	for text, want := range map[string]values{
		"a: 01500\nb: yes\nc: 2027-01-02\n":             {"a": "01500", "b": "yes", "c": "2027-01-02"},
		"a:\nb: ~\n":                                    {"a": nil, "b": nil},
		"a: <<\nb: [<<]\n":                              {"a": "<<", "b": []any{"<<"}},
		"%YAML 1.1\n---\na: b\n":                        {"a": "b"},
		"\ufeff# c\r\n\r\n%YAML 1.2\r\n---\r\na: b\r\n": {"a": "b"},
		"%YAML 1.2\n---\na: |\n  %YAML 1.2\n":           {"a": "%YAML 1.2\n"},
		"null: a\n":                                     {"null": "a"},
		"a: &x {b: 01}\nc: {<<: *x}\n":                  {"a": values{"b": "01"}, "c": values{"b": "01"}},
		"a: '!b'\nc: !!str 01\n":                        {"a": "!b", "c": "01"},
	} {
		document, err := readYAML(text)
		require.NoError(t, err, text)
		require.Equal(t, want, document.Values, text)
	}
}

func TestAMistakeInYAMLIsNamedWithItsLine(t *testing.T) {
	for text, want := range map[string]string{
		"%YAML 2.0\n---\n":     "write valid YAML: line 1: found incompatible YAML document",
		"a: @b\n":              "write valid YAML: line 1: found character that cannot start any token",
		"a: b\nc: 'd'# e\n":    "write valid YAML: line 2: found a comment without preceding whitespace",
		"a:\n  b: 1\n c: 2\n":  "write valid YAML: line 3, in the part that begins at line 1: did not find expected key",
		"a: b\nc: 'd\ne: f":    "write valid YAML: line 3, in the part that begins at line 2: found unexpected end of stream",
		"a: b\nc: *s3cret\n":   "write valid YAML: line 2",
		"a: b\nc: !s3{cret\n":  "write valid YAML: line 2: a value that begins with ! needs quotes",
		"a: b\nc: !s3cret\n":   "line 2: a value that begins with ! needs quotes",
		"a: b\nc: !!s3cret\n":  "line 2: a value that begins with ! needs quotes",
		"a: b\nc: ! d\n":       "line 2: a value that begins with ! needs quotes",
		"a: b\n: c\n":          `line 2 has no key: write valid YAML, as "key: value"`,
		"a: b\nc: !!int s3c\n": "write valid YAML",
	} {
		_, err := readYAML(text)
		require.EqualError(t, err, want, text)
	}
}

func FuzzYAML(f *testing.F) {
	f.Add("A: &x {b: 01}\nc: {<<: *x}\n---\n")
	f.Add("? [a]\n: &y [*y]\n")
	f.Fuzz(func(t *testing.T, text string) {
		document, _ := readYAML(text)
		for _, line := range document.Lines {
			require.Positive(t, line)
		}
	})
}
