package health

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/admin/grouplag"
	"github.com/millrace-go/millrace/internal/status/progress"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/retention"
)

func TestOnlyAnUnexplainedWaitIsNoProgress(t *testing.T) {
	db, dsn := testkit.MigratedDatabase(t)
	var groups []grouplag.Group
	for _, name := range []string{"limited", "token unused", "calling", "call hangs"} {
		testkit.Exec(t, db, "insert into millrace.inbox_subscription (consumer, topic) values ($1, 'orders')", name)
		groups = append(groups, grouplag.Group{Group: name, State: "Stable", Partitions: []progress.Partition{{Topic: "orders", End: 100}}})
	}
	testkit.Exec(t, db, `
		insert into millrace.inbox_rate values ('limited', now() - interval '5 min', '1 h'), ('token unused', now() - interval '5 min', '1 s');
		insert into millrace.inbox_call (consumer, event_id, deaths, lease_until) values ('calling', 'e', 0, now() + interval '1 h'), ('call hangs', 'e', 0, now())`)
	source, err := NewSource(testkit.Open(t, "postgres", testkit.As(t, dsn, migrations.Operator)), retention.Config{Schema: "millrace"})
	require.NoError(t, err)
	f, err := source.Flow(t.Context())
	require.NoError(t, err)
	out, in := NewOutflow(f, Sample{}, nil), NewInflow(f, nil, Kafka{answered: true, groups: groups})
	require.Equal(t, []Line{
		{"Consumer makes no progress: call hangs", "lag"}, {"Consumer makes no progress: token unused", "lag"},
		{"Consumer is behind: calling", "lag"}, {"Consumer is behind: limited", "lag"},
	}, Judge(&out, &in, nil).Lines())
}

func TestVerdictOnPostgresAlone(t *testing.T) {
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, `select millrace.require_broker('postgres');
		insert into millrace.outbox_log (topic, first, events, bytes, event_ids, at)
		values ('orders', 0, 1, 0, '{a}', now() - interval '1 h'), ('orders', 1, 1, 0, '{b}', now());
		insert into millrace.inbox_cursor (consumer, topic, next, owner_name, lease_until)
		values ('dead', 'orders', 0, 'p', now()), ('hangs', 'orders', 0, 'p', 'infinity'), ('slow', 'orders', 0, 'p', 'infinity'),
		       ('just woken', 'orders', 1, 'p', 'infinity'), ('done', 'orders', 2, 'p', 'infinity');
		insert into millrace.inbox (consumer, event_id, state, topic, payload_hash) values ('slow', 'b', 'done', 'orders', '')`)
	source, err := NewSource(testkit.Open(t, "postgres", testkit.As(t, dsn, migrations.Operator)), retention.Config{Schema: "millrace"})
	require.NoError(t, err)
	f, err := source.Flow(t.Context())
	require.NoError(t, err)
	out, in := NewOutflow(f, Sample{}, nil), NewInflow(f, nil, Kafka{})
	v := Judge(&out, &in, nil)
	require.Equal(t, []Line{{"Consumer is not running: dead", "lag"}, {"Consumer makes no progress: hangs", "lag"}, {"Consumer is behind: slow", "lag"}}, v.Lines())
	require.NotRegexp(t, "(?i)kafka|partition|offset|more processes", fmt.Sprint(v))

	testkit.Exec(t, db, "update millrace.outbox_carrier set broker = 'outside', log_closed_at = now()")
	_, err = progress.Cursors(t.Context(), db, "millrace")
	require.ErrorIs(t, err, progress.ErrSwitched, "the cursors of a closed log would look like dead consumers")
}
