package process_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/process/guard"
)

type wrapping struct{ cause error }

func (e *wrapping) Error() string { return "rule" }
func (e *wrapping) Unwrap() error { return e.cause }

type badIs struct{ error }

func (badIs) Is(error) bool { panic("is") }

func TestSafeReplacesAnErrorThatCannotBeInspected(t *testing.T) {
	cycle := &wrapping{}
	cycle.cause = errors.Join(cycle, cycle)
	for _, c := range []struct {
		err  error
		text string
	}{
		{(*wrapping)(nil), "*process_test.wrapping panics"},
		{fmt.Errorf("charge: %w", error((*pq.Error)(nil))), "*pq.Error panics"},
		{badIs{errors.New("x")}, "badIs panics"},
		{cycle, "wraps itself"},
	} {
		safe := guard.Safe(c.err)
		require.ErrorContains(t, safe, c.text)
		require.Equal(t, failure.Plain, failure.KindOf(safe))
	}
}

func TestSafeKeepsASoundError(t *testing.T) {
	require.NoError(t, guard.Safe(nil))
	sound := event.Permanent(errors.Join(&wrapping{}, &pq.Error{Code: "23505"}))
	require.Same(t, sound, guard.Safe(sound))
}
