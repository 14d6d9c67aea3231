package enclosing

import (
	"errors"
	"runtime"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
)

func hide() error {
	_ = Refuse()
	return nil
}

func below(frames int, f func() error) error {
	if frames == 0 {
		return f()
	}
	return below(frames-1, f)
}

func elsewhere[T any](f func() T) T {
	result := make(chan T)
	go func() { result <- f() }()
	return <-result
}

// If this fails after an upgrade of Go, the runtime describes its stacks in another way.
func TestGoShowsTheCallersAndTheGoroutine(t *testing.T) {
	require.Equal(t, "github.com/millrace-go/millrace/internal/base/enclosing.mark", runtime.FuncForPC(inRun-1).Name())
	_, err := strconv.ParseUint(goroutine(), 10, 64)
	require.NoError(t, err)
	require.NotEqual(t, goroutine(), elsewhere(goroutine))
	for frames := range 400 {
		require.NoError(t, below(frames, Refuse))
		require.ErrorIs(t, Run(func() error { return below(frames, hide) }), ErrOutside, "below %d frames", frames)
	}
}

func TestARefusalFailsOnlyTheRunsAroundIt(t *testing.T) {
	nothing := func() error { return nil }
	require.NoError(t, Run(func() error {
		require.NoError(t, elsewhere(Refuse))
		require.ErrorIs(t, elsewhere(func() error { return Run(hide) }), ErrOutside)
		return nil
	}))
	require.ErrorIs(t, Run(func() error {
		require.ErrorIs(t, Run(hide), ErrOutside)
		return nil
	}), ErrOutside)
	require.ErrorIs(t, Run(func() error {
		require.Error(t, Refuse())
		require.NoError(t, Run(nothing))
		return nil
	}), ErrOutside)
	require.Panics(t, func() { _ = Run(func() error { panic(Refuse()) }) })
	require.NoError(t, Run(nothing))
	require.Empty(t, refusals.waiting)
}

func TestARunKeepsItsOwnError(t *testing.T) {
	own := errors.New("sold out")
	require.Same(t, own, Run(func() error { return own }))
	err := Run(func() error { return errors.Join(hide(), own) })
	require.ErrorIs(t, err, own)
	require.ErrorIs(t, err, ErrOutside)
}

func TestTheUsualPathsAllocateNothing(t *testing.T) {
	require.Zero(t, testing.AllocsPerRun(100, func() {
		ran := false
		_ = Run(func() error { ran = true; return nil })
		if Refuse() != nil || !ran {
			t.Fail()
		}
	}))
}
