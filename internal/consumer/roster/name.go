package roster

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/millrace-go/millrace/event"
)

// MaxConsumerLength is the longest consumer name in bytes.
const MaxConsumerLength = 100

// ValidateConsumer checks a consumer name: 1 to MaxConsumerLength bytes of UTF-8 without control characters. The error wraps
// event.ErrInvalid.
func ValidateConsumer(name string) error {
	switch {
	case name == "":
		return fmt.Errorf("%w: the consumer has no name", event.ErrInvalid)
	case len(name) > MaxConsumerLength:
		return fmt.Errorf("%w: consumer %q is %d bytes long, the limit is %d", event.ErrInvalid, name, len(name), MaxConsumerLength)
	case !utf8.ValidString(name), strings.ContainsFunc(name, unicode.IsControl):
		return fmt.Errorf("%w: consumer %q is not valid UTF-8 without control characters", event.ErrInvalid, name)
	}
	return nil
}
