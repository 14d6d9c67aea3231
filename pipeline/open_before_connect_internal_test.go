package pipeline

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestAnOutageOfBeforeConnectIsLoggedOnce(t *testing.T) {
	t.Parallel()
	log, sealed := &testkit.Log{}, errors.New("sealed")
	calls := make(chan chan error)
	hook := loggedHook(func(context.Context, *pgx.ConnConfig) error {
		answer := make(chan error)
		calls <- answer
		return <-answer
	}, log)
	begin := func() (end func(error)) {
		result := make(chan error, 1)
		go func() { result <- hook(t.Context(), nil) }()
		answer := testkit.Receive(t, calls)
		return func(err error) {
			answer <- err
			require.ErrorIs(t, testkit.Receive(t, result), err)
		}
	}
	begin()(sealed)
	begin()(nil)
	require.Empty(t, log.String(), "Open returns the first error")

	late := begin()
	begin()(sealed)
	begin()(sealed)
	begin()(nil)
	late(sealed)
	require.Len(t, log.Errors(""), 1)
	require.Len(t, log.Lines("works again"), 1)
}
