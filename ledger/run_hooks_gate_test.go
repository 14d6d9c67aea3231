//go:build gate

package ledger_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/ledger"
)

type panickingSource struct{ ledger.Source }

func (panickingSource) Operations(context.Context, time.Time, string, int) ([]ledger.Operation, error) {
	panic("a bug")
}

type panickingTarget struct{ ledger.Target }

func (panickingTarget) Versions(context.Context, []string) ([]ledger.Version, error) { panic("a bug") }

func TestAPanicInAHookFailsTheRunOnlyIfItNeedsTheAnswer(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	s.change("order", 1)
	config := s.config()
	config.OnProgress = func(ledger.Progress) { panic("a bug") }
	s.run(config)

	config = s.config()
	config.Sources[0] = panickingSource{config.Sources[0]}
	_, err := s.ledger(config).Run(t.Context())
	require.ErrorContains(t, err, "Source.Operations panicked: a bug")

	s = newShop(t, 1)
	s.change("order", 1)
	s.settled()
	config = s.config()
	config.Targets[0] = panickingTarget{config.Targets[0]}
	_, err = s.ledger(config).Run(t.Context())
	require.ErrorContains(t, err, "Target.Versions panicked: a bug")
}
