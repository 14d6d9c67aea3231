//go:build full

package pipeline_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

// lib/pq cancels the wait at the time limit, and then reads the server's report of success.
func TestAPublishThatNoStandbyConfirmsHasAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	dsn := testkit.StartPostgres(t, "synchronous_standby_names=absent", "synchronous_commit=local").DSN()
	require.NoError(t, migrations.Up(t.Context(), testkit.Open(t, "postgres", dsn), migrations.Config{Shards: 1}))
	s := newSenderOn(t, testkit.Open(t, "postgres", dsn+"&synchronous_commit=on"), pipeline.Config{Broker: pipeline.Postgres})
	one, list := s.publishing(plain(t.Context(), "a")), s.publishing(numbered(t.Context(), "b", 101)...)
	require.ErrorIs(testkit.Promise(t), testkit.Receive(t, one), outbox.ErrOutcomeUnknown)
	require.ErrorIs(testkit.Promise(t), testkit.Receive(t, list), outbox.ErrOutcomeUnknown)
}
