// Package confirmation has the one rule by which a change is confirmed: a value that names the previewed events, and not only their count.
// One event can leave a selection while another enters it.
//
//	previewed := confirmation.Of(ids...)      // "3:9f2c41d07be3"
//	err := confirmation.Check(given, current) // ErrChanged unless they are equal
package confirmation

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"strings"

	"github.com/millrace-go/millrace/internal/base/kind"
)

// ErrChanged means that the events of a change are not those that were confirmed.
var ErrChanged = kind.Conflict.New("the events differ from the preview")

// Any confirms whatever events are selected.
const Any = "any"

// Set collects events in any order, in constant memory. The zero value is empty.
type Set struct {
	count int64
	sum   uint64
}

// Add adds the event that the parts name together.
func (s *Set) Add(parts ...string) {
	s.count++
	s.sum += hash(parts)
}

// String returns the value that confirms the events.
func (s *Set) String() string { return format(s.count, s.sum) }

// Of returns the value that confirms the events with these names.
func Of(names ...string) string {
	var s Set
	for _, name := range names {
		s.Add(name)
	}
	return s.String()
}

// Counted returns the value for events that are not listed. The facts must identify them, as a digest of their ids does.
func Counted(count int64, facts ...string) string { return format(count, hash(facts)) }

// Check returns ErrChanged unless the given value is Any, or confirms the events that are selected now.
func Check(given, current string) error {
	givenCount, _, hasDigest := strings.Cut(given, ":")
	count, _, _ := strings.Cut(current, ":")
	switch {
	case given == Any, given == current:
		return nil
	case givenCount != count:
		return fmt.Errorf("%w: %s would change, not %s", ErrChanged, count, cmp.Or(givenCount, `""`))
	case !hasDigest:
		return fmt.Errorf("a count cannot show whether %w: confirm with the preview's whole value", ErrChanged)
	}
	return fmt.Errorf("%w, although they are as many", ErrChanged)
}

func format(count int64, sum uint64) string {
	if count == 0 {
		return "0"
	}
	return fmt.Sprintf("%d:%012x", count, sum>>16)
}

func hash(parts []string) uint64 {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q", parts))
	return binary.BigEndian.Uint64(sum[:])
}
