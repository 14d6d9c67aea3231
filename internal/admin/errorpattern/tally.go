// Package errorpattern merges the errors of many events into patterns, which an operator can count and select by.
package errorpattern

import (
	"cmp"
	"slices"
	"strings"

	"github.com/millrace-go/millrace/internal/consumer/errortext"
)

const (
	maxValues   = 50 // a slot with more values holds data
	maxSlots    = 8  // that may tell patterns apart
	fewPatterns = 10 // above this, slots are given up while more than one is left
	fewTexts    = 5  // are listed as they are if they differ only in data
)

// Tally counts texts by pattern. "order 17: HTTP 503" and "order 18: HTTP 402" have the same wording and two slots. Among many such
// texts the first slot has many values and becomes Any, and the second tells the patterns apart. The zero Tally is empty.
type Tally struct {
	wordings map[string]*wording

	// These are reused for each text.
	key    []byte
	values []string
}

// wording counts the texts that differ only in their slots.
type wording struct {
	slots  []slot
	counts map[string]*int64 // the key has one byte for each slot: the index of its value
	texts  int64
}

type slot struct {
	values   []string
	overflow bool
}

// mark takes the place of a slot in a wording. PostgreSQL's texts never contain it.
const mark = "\x00"

// Add counts a text.
func (t *Tally) Add(text string) {
	t.split(strings.ReplaceAll(text, mark, errortext.Any))
	w := t.wordings[string(t.key)]
	if w == nil {
		if t.wordings == nil {
			t.wordings = map[string]*wording{}
		}
		w = &wording{slots: make([]slot, len(t.values)), counts: map[string]*int64{}}
		t.wordings[string(t.key)] = w
	}
	t.key = t.key[:0]
	for i, value := range t.values {
		t.key = append(t.key, w.slots[i].index(value))
	}
	count := w.counts[string(t.key)]
	if count == nil {
		count = new(int64)
		w.counts[string(t.key)] = count
	}
	*count++
	w.texts++
}

func (s *slot) index(value string) byte {
	if s.overflow {
		return 0
	}
	for i := range byte(len(s.values)) {
		if s.values[i] == value {
			return i
		}
	}
	s.values = append(s.values, strings.Clone(value))
	s.overflow = len(s.values) > maxValues
	return byte(len(s.values) - 1)
}

// split leaves the wording of a text in t.key, and the values of its slots in t.values.
func (t *Tally) split(text string) {
	t.key, t.values = t.key[:0], t.values[:0]
	unclosed := "" // quotes that are not searched for again
	for i := 0; i < len(text); {
		c, end := text[i], i+1
		switch {
		case inWord(c):
			if end = wordEnd(text, i); isValue(text[i:end]) {
				t.key, t.values = append(t.key, mark...), append(t.values, text[i:end])
				i = end
			}
		case c == '"', c == '`', c == '\'' && (i == 0 || !inWord(text[i-1])):
			if strings.IndexByte(unclosed, c) >= 0 {
				break
			}
			closing := quoteEnd(text, i)
			if closing < 0 {
				unclosed += text[i:end]
				break
			}
			t.key, t.values = append(append(t.key, c), mark...), append(t.values, text[end:closing])
			i, end = closing, closing+1
		}
		t.key, i = append(t.key, text[i:end]...), end
	}
}

func inWord(c byte) bool { return isDigit(c) || 'a' <= c|0x20 && c|0x20 <= 'z' }

func isDigit(c byte) bool { return '0' <= c && c <= '9' }

// wordEnd takes a UUID, a time or an address for one word.
func wordEnd(text string, i int) int {
	for i++; i < len(text); i++ {
		c, inner := text[i], i+1 < len(text) && inWord(text[i+1])
		if !inWord(c) && !(inner && (c == '-' || c == '.' || c == ':' && isDigit(text[i-1]) && isDigit(text[i+1]))) {
			break
		}
	}
	return i
}

// isValue reports whether a word has a digit, or is a short code or a hexadecimal run.
func isValue(word string) bool {
	code, hex := len(word) == 2 || len(word) == 3, len(word) >= 8
	for _, c := range []byte(word) {
		if isDigit(c) {
			return true
		}
		code, hex = code && 'A' <= c && c <= 'Z', hex && 'a' <= c|0x20 && c|0x20 <= 'f'
	}
	return code || hex
}

// quoteEnd returns the index of the quote that closes the one at i, or -1.
func quoteEnd(text string, i int) int {
	quote := text[i]
	for i++; i < len(text); i++ {
		switch {
		case quote == '"' && text[i] == '\\':
			i++
		case text[i] == quote && (quote != '\'' || i+1 == len(text) || !inWord(text[i+1])):
			return i
		}
	}
	return -1
}

// Patterns returns how many texts each pattern stands for.
func (t *Tally) Patterns() map[string]int64 {
	patterns := map[string]int64{}
	for key, w := range t.wordings {
		literals, kept := strings.Split(key, mark), w.kept()
		for values, n := range w.merged(kept) {
			var b strings.Builder
			for i, s := range w.slots {
				value := errortext.Any
				if len(s.values) == 1 {
					value = s.values[0]
				} else if at := slices.Index(kept, i); at >= 0 {
					value = s.values[values[at]]
				}
				b.WriteString(literals[i] + value)
			}
			patterns[b.String()+literals[len(w.slots)]] += n
		}
	}
	return patterns
}

// kept returns the slots that tell patterns apart, the one with the fewest values first.
func (w *wording) kept() []int {
	var varying, kept []int
	for i, s := range w.slots {
		values := int64(len(s.values))
		if values == 1 {
			continue
		}
		varying = append(varying, i)
		if !s.overflow && values < w.texts && (values <= fewPatterns || 2*values <= w.texts) {
			kept = append(kept, i)
		}
	}
	if kept == nil && w.texts <= fewTexts {
		return varying
	}
	slices.SortStableFunc(kept, func(a, b int) int { return cmp.Compare(len(w.slots[a].values), len(w.slots[b].values)) })
	kept = kept[:min(len(kept), maxSlots)]
	for len(kept) > 1 && len(w.merged(kept)) > fewPatterns {
		kept = kept[:len(kept)-1]
	}
	return kept
}

// merged adds up the counts that agree in the given slots. Its keys have one byte for each of them.
func (w *wording) merged(slots []int) map[string]int64 {
	merged, key := map[string]int64{}, make([]byte, len(slots))
	for values, n := range w.counts {
		for at, i := range slots {
			key[at] = values[i]
		}
		merged[string(key)] += *n
	}
	return merged
}
