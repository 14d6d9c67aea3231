package health

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/retention"
)

func TestEachCheckAndRankIsDeclaredOnce(t *testing.T) {
	names, ranks := map[string]bool{}, map[int]bool{}
	for _, c := range checks() {
		require.Equal(t, c.name != "", c.examine != nil, c.name)
		require.False(t, c.name != "" && names[c.name], c.name)
		names[c.name] = true
		for rank := range c.alerts {
			require.False(t, ranks[rank], rank)
			ranks[rank] = true
		}
	}
}

func TestDoctorAndARefreshNameATroubleAlike(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, `select millrace.require_broker('postgres');
		insert into millrace.outbox_log (topic, first, events, bytes, event_ids, at)
		values ('orders', 0, 1, 0, '{a}', now()), ('odrers', 0, 1, 0, '{b}', now());
		insert into millrace.inbox_cursor (consumer, topic, owner_name, lease_until)
		values ('stopped', 'orders', 'p', now()), ('moved', 'orders', 'p', now()), ('moved', 'users', 'p', 'infinity');
		insert into millrace.outbox_timer (topic, event_type, key, event_id, due_at) values ('t', 'x', 'k', 'e', now() - interval '1 h');
		insert into millrace.outbox_series (topic, event_type, key, next_at) values ('t', 'x', 'nightly', now() - interval '3 days');
		insert into millrace.external_effect (consumer, event_id, step, idempotency_key, state, begun_at)
		values ('stopped', 'gone', 'charge', 'k', 'begun', now() - interval '1 day')`)
	operator := testkit.Open(t, "postgres", testkit.As(t, dsn, migrations.Operator))
	source, err := NewSource(operator, retention.Config{Schema: "millrace"})
	require.NoError(t, err)
	out, in, err := source.Read(t.Context(), nil)
	require.NoError(t, errors.Join(err, in.GroupsError))
	v := Judge(&out, &in, nil)
	results, err := Examine(t.Context(), Services{DB: operator, Alone: true}, Config{Timeout: time.Minute})
	require.NoError(t, err)

	for title, name := range map[string]string{
		"Consumer stopped is not running; 1 event waits":     "consumer.members",
		"Consumer moved does not read orders; 1 event waits": "consumer.members",
		"1 overdue timer":                         "outbox.timers",
		"1 overdue series":                        "outbox.series",
		"1 external call with an unknown outcome": "inbox.unknown_calls",
		"1 topic without a consumer":              "consumer.topics",
	} {
		require.True(t, slices.ContainsFunc(append(v.Others, v.Headline), func(c Concern) bool { return c.Title == title }), "%s: %v", title, v)
		result := results[slices.IndexFunc(results, func(r Result) bool { return r.Name == name })]
		require.Equal(t, Warning, result.Status, name)
		require.Contains(t, result.Detail, title)
	}
}
