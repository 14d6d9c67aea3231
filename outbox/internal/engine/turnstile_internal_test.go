package engine

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
)

func TestNoBatchOvertakesOneThatNeverReachedThePublisher(t *testing.T) {
	turns := newTurnstile()
	batch := func(generation, number uint64) *Batch {
		return &Batch{Generation: generation, Number: number, turns: turns, Verdicts: make([]verdict, 1)}
	}
	passed, dropped, waiting, repeated := batch(1, 0), batch(1, 1), batch(1, 2), batch(2, 3)
	passed.Leave()
	passed.end()
	require.NoError(t, dropped.Wait(t.Context()))
	dropped.end()
	require.ErrorIs(t, waiting.Wait(t.Context()), event.ErrNotAttempted)
	waiting.end()
	require.NoError(t, repeated.Wait(t.Context()))
}
