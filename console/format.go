package console

import (
	"bytes"
	"encoding/json"
	"fmt"
	"html/template"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/prose"
)

var functions = template.FuncMap{
	"link": link, "number": prose.Number, "rounded": prose.Rounded, "count": prose.Count, "span": prose.Span,
	"outcome": outcome[int64], "parkedAgain": parkedAgain[int64], "tone": tone, "short": short, "visible": visible,
	"ago":   func(t time.Time) string { return prose.Span(max(time.Since(t), time.Second)) + " ago" },
	"words": words, "tick": tick, "isText": postgres.IsText,
	"plain": plain, "sentence": sentence, "afterState": afterState, "results": results,
	"list": func(values ...string) []string { return values },
}

// link returns a relative address. The pairs are keys and values of its query, and an empty value removes its key.
func link(name string, pairs ...any) string { return linkWith(name, url.Values{}, pairs) }

func linkWith(name string, query url.Values, pairs []any) string {
	for pair := range slices.Chunk(pairs, 2) {
		key, value := fmt.Sprint(pair[0]), fmt.Sprint(pair[1])
		query.Set(key, value)
		if value == "" {
			query.Del(key)
		}
	}
	return strings.TrimSuffix("./"+name+"?"+query.Encode(), "?")
}

// words returns the label of a kind of finding or a reason. Most names explain themselves.
func words(name any) string {
	switch name := fmt.Sprint(name); name {
	case "no_intent":
		return "operation without event"
	default:
		return strings.ReplaceAll(name, "_", " ")
	}
}

// origin matches the package and the call with which an error begins, such as "inbox: correct: ". They help only a reader of logs.
var origin = regexp.MustCompile(`(^|\n|too: |sent: )(?:(?:admin|audit|inbox|job|ledger|outbox|retention): (?:` +
	`(?:apply|assign|begin|cancel|confirm|correct|discard|errors|explain|groups|keys|list|pause|plan|preview|record|repair|replay|report|resume|retry|show|skip|stop|trace)` +
	`(?: (?:"(?:[^"\\]|\\.)*"|[\w./-]+)){0,2}: )?)+`)

// plain returns an error's text without its origin.
func plain(err any) string { return origin.ReplaceAllString(fmt.Sprint(err), "$1") }

// sentence is like plain, for a text that stands alone.
func sentence(text string) string {
	cause, at := plain(text), origin.FindStringIndex(text)
	if first, size := utf8.DecodeRuneInString(cause); size > 0 && at != nil && at[0] == 0 {
		return string(unicode.ToUpper(first)) + strings.TrimSuffix(cause[size:], ".") + "."
	}
	return cause
}

// afterState returns a job's reason to stop as it continues the job's state: "stopped by ann" becomes "by ann".
func afterState(state, reason string) string { return strings.TrimPrefix(reason, state+" ") }

// tone returns the style of a state.
func tone(state string) string {
	switch state {
	case "done", "sent", "live", "up to date", "keeping up", "balanced", "sending":
		return "good"
	case "dead", "dead letters", "failed", "quarantined", "unavailable", "stalled", "away", "stopped", "open", "mismatch", "lost events", "not sending", "refused", "stuck", "outcome unknown", "poisoned":
		return "bad"
	case "parked", "blocked", "retrying", "paused", "pending", "behind", "running", "catching up", "stopping", "cancelling", "interrupted", "overdue", "group not found":
		return "warn"
	}
	return "plain"
}

// short cuts a text for a list.
func short(text string) string {
	if runes := []rune(text); len(runes) > 200 {
		text = string(runes[:200]) + "…"
	}
	return visible(text)
}

// hidden reports whether a character would be invisible or would reorder its neighbours.
func hidden(r rune) bool {
	return r != '\n' && r != '\t' && unicode.In(r, unicode.Cc, unicode.Bidi_Control)
}

// visible replaces hidden characters and invalid bytes with escapes.
func visible(text string) string {
	var b strings.Builder
	for text != "" {
		r, size := utf8.DecodeRuneInString(text)
		if hidden(r) || r == utf8.RuneError && size == 1 {
			b.WriteString(strings.Trim(strconv.QuoteToASCII(text[:size]), `"`))
		} else {
			b.WriteString(text[:size])
		}
		text = text[size:]
	}
	return b.String()
}

// maxShown is how many bytes of a payload a page shows.
const maxShown = 64 << 10

// shownPayload returns the beginning of a payload as text.
func shownPayload(payload []byte) string {
	return visible(string(indented(payload[:min(len(payload), maxShown)])))
}

// indented returns JSON with indentation, and any other payload unchanged.
func indented(payload []byte) []byte {
	var b bytes.Buffer
	// Indentation grows with the square of the depth, which is at most the number of brackets.
	brackets := bytes.Count(payload, []byte("[")) + bytes.Count(payload, []byte("{"))
	if len(payload) > maxShown || brackets > 500 || json.Indent(&b, payload, "", "  ") != nil || b.Len() > 4*maxShown {
		return payload
	}
	return bytes.TrimSpace(b.Bytes()) // Indent keeps a final CRLF
}
