package admin_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/admin"
	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

const unknownJob = "0190a000-0000-7000-8000-000000000000"

func errorOf(_ any, err error) error { return err }

// withDeadLetter returns an operator's client for a database in which billing has one dead letter.
func withDeadLetter(t *testing.T, config admin.Config) *admin.Client {
	t.Helper()
	owner, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, owner, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, payload)
		values ('billing', 'a', 'dead', 'orders', '', '{}', 'x')`)
	client, err := admin.New(testkit.Open(t, "pgx", testkit.As(t, dsn, migrations.Operator)), config, nil)
	require.NoError(t, err)
	return client
}

func TestAChangeWithoutActorOrReasonIsInvalid(t *testing.T) {
	t.Parallel()
	client, ctx := withDeadLetter(t, admin.Config{}), t.Context()
	for _, by := range []inbox.By{{Actor: "ann"}, {Reason: "why"}} {
		for _, err := range []error{
			errorOf(client.Discard(admintype.Selection{}).Apply(ctx, admin.Any, by)),
			errorOf(client.Replay(admintype.ReplayRequest{}).Apply(ctx, admin.Any, by)),
			errorOf(client.Correct(admintype.Correction{Consumer: "billing", EventID: "a"}).Apply(ctx, admin.Any, by)),
			errorOf(client.PauseConsumer("billing").Apply(ctx, admin.Any, by)),
		} {
			require.Equal(t, admin.Invalid, admin.KindOf(err), err)
		}
	}
}

func TestThePauseOfAMisspeltConsumerHasAWarning(t *testing.T) {
	t.Parallel()
	client := withDeadLetter(t, admin.Config{})
	preview, err := client.PauseConsumer("biling").Preview(t.Context())
	require.NoError(t, err)
	require.Equal(t, []string{`Found no event for consumer "biling". Did you mean "billing"?`}, preview.Warnings)
	preview, err = client.PauseConsumer("billing").Preview(t.Context())
	require.NoError(t, err)
	require.Empty(t, preview.Warnings)
}

func TestMissingTablesNameTheRemedyOnce(t *testing.T) {
	t.Parallel()
	client, ctx := withDeadLetter(t, admin.Config{Schema: "other"}), t.Context()
	for _, err := range []error{
		errorOf(client.Failed(ctx, admintype.Filter{})),
		errorOf(client.Received(ctx, inbox.Ref{Consumer: "billing", EventID: "a"})),
		errorOf(client.Find(ctx, "a")),
		errorOf(client.Trace(ctx, "a")),
		errorOf(client.Jobs(ctx, 1)),
		errorOf(client.ReplayJob(ctx, unknownJob)),
		errorOf(client.StopJob(unknownJob).Preview(ctx)),
		errorOf(client.RetryParked(admin.ParkedSelection{}).Preview(ctx)),
		errorOf(client.Discard(admintype.Selection{}).Preview(ctx)),
		errorOf(client.PauseConsumer("billing").Apply(ctx, admin.Any, inbox.By{Actor: "ann", Reason: "why"})),
	} {
		require.Error(t, err)
		require.Equal(t, 1, strings.Count(err.Error(), "millrace migrate up"), err)
	}
}

func TestAnUnknownReplayDiffersFromTheEndOfAKnownOne(t *testing.T) {
	t.Parallel()
	client, ctx, by := withDeadLetter(t, admin.Config{}), t.Context(), inbox.By{Actor: "ann", Reason: "why"}
	_, err := client.Replay(admintype.ReplayRequest{Filter: admintype.Filter{Consumer: "biling"}}).Apply(ctx, admin.Any, by)
	require.ErrorContains(t, err, "no dead letter matches")
	require.Equal(t, admin.NotFound, admin.KindOf(err))

	begun, err := client.Replay(admintype.ReplayRequest{}).Apply(ctx, admin.Any, by)
	require.NoError(t, err)
	events, err := client.ReplayEvents(ctx, begun.Job.ID, 1, 10)
	require.NoError(t, err)
	require.Empty(t, events)
	require.Equal(t, admin.NotFound, admin.KindOf(errorOf(client.ReplayEvents(ctx, unknownJob, 0, 10))))
	require.Equal(t, admin.Invalid, admin.KindOf(errorOf(client.ReplayEvents(ctx, begun.Job.ID, 0, 0))))
}
