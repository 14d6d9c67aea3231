// Package sentinel makes errors of several packages equal for errors.Is when they mean the same. Each keeps its own text.
//
//	var ErrNotFound = sentinel.New(sentinel.NotFound, "no such event")
package sentinel

import "github.com/millrace-go/millrace/internal/base/kind"

// Meaning is what errors of several packages have in common.
type Meaning int

// The meanings that more than one package has an error for.
const (
	Closed         Meaning = iota // the component was closed
	NoTx                          // the context carries no transaction
	NotFound                      // the event, run or replay does not exist
	OutcomeUnknown                // COMMIT was not confirmed
)

// New returns an error that errors.Is matches with every other error of the same meaning.
func New(meaning Meaning, text string) error { return &sentinel{meaning, text} }

type sentinel struct {
	meaning Meaning
	text    string
}

func (s *sentinel) Error() string { return s.text }

func (s *sentinel) Is(target error) bool {
	if other, ok := target.(*sentinel); ok {
		return other.meaning == s.meaning
	}
	return s.meaning == NotFound && target == kind.NotFound
}
