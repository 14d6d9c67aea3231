package consumer_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/admin/errorpattern"
	"github.com/millrace-go/millrace/internal/consumer/errortext"
)

func TestAShapeHasTheWordsAndNotTheData(t *testing.T) {
	for text, shape := range map[string]string{
		"can't reach the bank, won't retry":     "can't reach the bank, won't retry",
		"the users' key 'O'Brien' isn't unique": "the users' key ? isn't unique",
		"no rate for country DE, currency=EUR":  "no rate for country ?, currency=?",
		"read: EOF after HTTP 503 from the API": "read: EOF after HTTP ? from the API",
	} {
		require.Equal(t, shape, errortext.Shape(text))
	}
}

func TestATallyKeepsThePartsWithFewValues(t *testing.T) {
	status := func(n int) int { return []int{503, 402, 503, 402, 503}[n%5] }
	for name, c := range map[string]struct {
		texts int
		text  func(n int) string
		want  map[string]int64
	}{
		"an id in each text": {5000, func(n int) string { return fmt.Sprintf("order %d: HTTP %d", n, status(n)) },
			map[string]int64{"order …: HTTP 503": 3000, "order …: HTTP 402": 2000}},
		"few texts": {3, func(n int) string { return fmt.Sprintf("order %d: HTTP %d", n, status(n)) },
			map[string]int64{"order …: HTTP 503": 2, "order …: HTTP 402": 1}},
		"each text once": {2, func(n int) string { return fmt.Sprint("HTTP ", status(n)) },
			map[string]int64{"HTTP 503": 1, "HTTP 402": 1}},
		"ids that repeat": {1050, func(n int) string { return fmt.Sprintf(`shop "s%d" at 10:%02d:00: HTTP %d`, n%21, n%60, status(n)) },
			map[string]int64{`shop "…" at …: HTTP 503`: 630, `shop "…" at …: HTTP 402`: 420}},
		"a rare kind": {1000, func(n int) string { return fmt.Sprintf("%08x-aa: country %s", n, []string{"SE", "DE"}[min(n, 1)]) },
			map[string]int64{"…: country DE": 999, "…: country SE": 1}},
		"apostrophes": {20, func(n int) string { return fmt.Sprintf("can't %s %d, won't retry", []string{"read", "pay"}[n%2], n) },
			map[string]int64{"can't read …, won't retry": 10, "can't pay …, won't retry": 10}},
	} {
		var tally errorpattern.Tally
		for n := range c.texts {
			tally.Add(c.text(n))
		}
		require.Equal(t, c.want, tally.Patterns(), name)
	}
}

func FuzzEachTextMatchesAPatternOfItsTally(f *testing.F) {
	f.Add(`order # of "a\"#": can't 'x#' DE`, "'`\"")
	f.Fuzz(func(t *testing.T, template, other string) {
		if !utf8.ValidString(template) || !utf8.ValidString(other) || len(template)+len(other) > 500 {
			return
		}
		var tally errorpattern.Tally
		texts := []string{other}
		for n := range 7 {
			texts = append(texts, strings.ReplaceAll(template, "#", fmt.Sprint(n)))
		}
		for _, text := range texts {
			tally.Add(text)
		}
		var patterns []string
		var sum int64
		for pattern, n := range tally.Patterns() {
			patterns, sum = append(patterns, strings.ReplaceAll(regexp.QuoteMeta(pattern), errortext.Any, ".*")), sum+n
		}
		require.EqualValues(t, len(texts), sum)
		for _, text := range texts {
			require.Regexp(t, `(?s)^(`+strings.Join(patterns, "|")+`)$`, text)
		}
	})
}
