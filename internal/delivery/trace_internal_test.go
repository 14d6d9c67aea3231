package delivery

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
)

func TestNoTracerAllocatesNothing(t *testing.T) {
	var effect EffectConfig
	apply := func(d *Delivery) (Result, error) {
		effect.Report(d, inbox.Applied, nil)
		return Result{Ending: Applied}, nil
	}
	d, retry := New(event.New("x", nil)), Retry{}.WithDefaults()
	var err error
	require.Zero(t, testing.AllocsPerRun(1000, func() { _, err = retry.Run(&d, apply) }))
	require.NoError(t, err)
}
