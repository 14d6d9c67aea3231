package inbox

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strings"

	"github.com/millrace-go/millrace/internal/consumer/errortext"
)

// Classes of failures.
const (
	ClassTransient      = "transient"      // retried, and failed every time
	ClassPermanent      = "permanent"      // marked by event.Permanent, so not retried
	ClassUndecodable    = "undecodable"    // event.Delivery.Undecodable: the row has the record's raw bytes
	ClassPanic          = "panic"          // the handler panicked or called runtime.Goexit
	ClassTimeout        = "timeout"        // the handler ran out of time
	ClassCrash          = "crash"          // processes died while they handled the event
	ClassRetryAfter     = "retry_after"    // marked by event.RetryAfter; Store.Park and ParkAgain do not count its last attempt
	ClassInfrastructure = "infrastructure" // an outage, or a database error that usually passes
)

// Death says why an event was parked or became a dead letter. Keep row data out of the texts, because they are stored unfiltered.
// Only bytes that PostgreSQL cannot store as text are replaced.
type Death struct {
	Class      string
	FirstError string
	LastError  string
	Stack      string
}

// counted returns the number of attempts that parking adds to the event's row. If the handler has asked to wait (event.RetryAfter),
// its last attempt was no failure, and does not count.
func (d Death) counted(e Event) int {
	if d.Class == ClassRetryAfter {
		return e.attempts() - 1
	}
	return e.attempts()
}

// columns returns the values of the columns error_class, first_error, last_error, stack and fingerprint. With ascii, the texts are
// stored in ASCII. The fingerprint stays the same either way.
func (d Death) columns(ascii bool) []any {
	stored := text
	if ascii {
		stored = asciiText
	}
	fingerprint := Fingerprint(text(d.Class), text(d.LastError))
	return []any{stored(d.Class), stored(d.FirstError), stored(d.LastError), stored(d.Stack), fingerprint}
}

// asciiText makes a string storable in every database encoding. It escapes each character beyond ASCII: é becomes \u00e9.
func asciiText(s string) string {
	var escaped []byte
	for _, r := range text(s) {
		if beyondASCII(r) {
			escaped = fmt.Appendf(escaped, `\u%04x`, r)
		} else {
			escaped = append(escaped, string(r)...)
		}
	}
	return string(escaped)
}

// text replaces what PostgreSQL cannot store as text, NUL and invalid UTF-8, with the replacement character.
func text(s string) string {
	return strings.ReplaceAll(strings.ToValidUTF8(s, "\uFFFD"), "\x00", "\uFFFD")
}

// Fingerprint returns 16 hexadecimal digits that identify a kind of failure. Errors of one class share a fingerprint if their
// texts differ only in quoted text, UUIDs, hexadecimal runs, numbers and short codes, such as the DE of "country DE".
func Fingerprint(class, text string) string {
	hash := sha256.New()
	hash.Write([]byte(class))
	hash.Write([]byte{0})                     // separates class and text
	hash.Write([]byte(errortext.Shape(text))) // the text without the parts that vary
	return hex.EncodeToString(hash.Sum(nil)[:8])
}
