package migrations_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestTheStepAfterAMoveRaisesEverySequenceAndLowersNone(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	require.ElementsMatch(t, testkit.Column[string](t, db, `select 'millrace.' || sequencename from pg_sequences where schemaname = 'millrace'`),
		testkit.Column[string](t, db, `select name::text from millrace.sequences_in_use(false)`), "add the sequence to sequences_in_use")
	testkit.Exec(t, db, `
		insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, sequence) values ('billing', 'a', 'done', 'orders', '', 70);
		insert into millrace.audit (id, actor, action, subject, reason) overriding system value values (80, 'ann', 'test', 'a', 'test');
		update millrace.outbox_shard set frontier_position = 90 where shard = 3;
		select setval('millrace.outbox_timer_id_seq', 100);
		select millrace.renew_transaction_ids()`)
	for sequence, next := range map[string]int{"inbox_sequence": 71, "audit_id_seq": 81, "outbox_position_seq": 91, "outbox_timer_id_seq": 101, "ledger_tally_id_seq": 1} {
		require.Equal(t, next, testkit.Scan[int](t, db, `select nextval('millrace.' || $1::text)`, sequence), sequence)
	}
}

func TestADatabaseThatWasMovedWithoutItsSequencesCanBeMigrated(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	downTo(t, db, 42)
	testkit.Exec(t, db, `alter sequence millrace.schema_version_id_seq restart`)
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{}))
}
