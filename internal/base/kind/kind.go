// Package kind lets an error say what its caller can do about it. admin.KindOf reads that, and the command's exit code follows.
//
//	var ErrPaused = kind.Conflict.New("already paused")
//	errors.Is(err, kind.Conflict)
package kind

import "errors"

// Kind is a class of errors. errors.Is matches it with each error of that class. admin.Kind describes the values.
type Kind string

// The kinds.
const (
	Invalid     Kind = "invalid"
	Partly      Kind = "partly done"
	NotFound    Kind = "not found"
	Conflict    Kind = "conflict"
	Unreachable Kind = "unreachable"
)

func (k Kind) Error() string { return string(k) }

// New returns an error of this kind.
func (k Kind) New(text string) error { return k.Mark(errors.New(text)) }

// Mark gives err this kind, and keeps its text. It returns nil if err is nil.
func (k Kind) Mark(err error) error {
	if err == nil {
		return nil
	}
	return &marked{err, k}
}

type marked struct {
	error
	kind Kind
}

func (m *marked) Unwrap() error { return m.error }

func (m *marked) Is(target error) bool { return target == m.kind }
