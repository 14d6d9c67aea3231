package migrations_test

import (
	"database/sql"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

// beforeCheckEvent is the last version whose outbox has the constraint outbox_valid.
const beforeCheckEvent = 59

func TestTheOutboxTakesTheSameTopicsAsGo(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	topics := []string{"", ".", "..", "...", "a\u212a", strings.Repeat("a", 249), strings.Repeat("a", 250)}
	for c := rune(1); c < 0x250; c++ {
		topics = append(topics, "a"+string(c))
	}
	var valid []string
	for _, topic := range topics {
		if naming.ValidateTopic(topic) == nil {
			valid = append(valid, topic)
		}
		if _, err := db.Exec("insert into millrace.outbox (event_id, topic) values (gen_random_uuid(), $1)", topic); err != nil {
			require.Equal(t, "outbox_valid", postgres.Constraint(err), topic)
		}
	}
	require.Equal(t, valid, testkit.Column[string](t, db, "select topic from millrace.outbox order by position"))
}

func TestTheOutboxKeepsItsRulesDownAndUpAgain(t *testing.T) {
	t.Parallel()
	for _, shards := range []int{1, testkit.ManyShards} {
		t.Run(fmt.Sprint(shards), func(t *testing.T) {
			t.Parallel()
			db, _ := testkit.Database(t)
			require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{Shards: shards}))
			testkit.Exec(t, db, "insert into millrace.outbox (event_id, topic) values ('kept', 'orders')")
			const file = "select pg_relation_filenode('millrace.outbox')"
			before := testkit.Scan[int64](t, db, file)
			requireOutboxRules(t, db, shards)

			downTo(t, db, beforeCheckEvent)
			requireOutboxRules(t, db, shards)

			require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{}))
			requireOutboxRules(t, db, shards)
			require.Equal(t, before, testkit.Scan[int64](t, db, file), "the table was rewritten")
			require.Zero(t, testkit.Scan[int](t, db, `select count(*) from pg_constraint where conrelid = 'millrace.outbox'::regclass and contype = 'c'`))
			require.Equal(t, shards > 1, testkit.Scan[bool](t, db,
				`select attgenerated = 's' from pg_attribute where attrelid = 'millrace.outbox'::regclass and attname = 'shard'`))
		})
	}
}

// requireOutboxRules writes by hand to an outbox that has the event "kept". It leaves no change behind.
func requireOutboxRules(t *testing.T, db *sql.DB, shards int) {
	t.Helper()
	try := func(statements string) error {
		tx := testkit.Begin(t, db)
		defer func() { require.NoError(t, tx.Rollback()) }()
		_, err := tx.Exec(statements)
		return err
	}
	const columns = "(event_id, topic, kind, event_version, aggregate_type, aggregate_id, aggregate_version)"
	for row, valid := range map[string]bool{
		"('e', 't', 'fact', 1, null, null, null)":                        true,
		"(repeat('e', 255), repeat('t', 249), 'command', 2, 'a', '', 1)": true,
		"('', 't', 'fact', 1, null, null, null)":                         false,
		"(repeat('é', 128), 't', 'fact', 1, null, null, null)":           false,
		"('e', 'a,b', 'fact', 1, null, null, null)":                      false,
		"('e', 't', 'rumour', 1, null, null, null)":                      false,
		"('e', 't', 'fact', 0, null, null, null)":                        false,
		"('e', 't', 'fact', 1, 'a', '1', 0)":                             false,
		"('e', 't', 'fact', 1, 'a', null, null)":                         false,
		"('e', 't', 'fact', 1, null, '1', 1)":                            false,
	} {
		for _, statement := range []string{
			"insert into millrace.outbox " + columns + " values " + row,
			"set local session_replication_role = replica; insert into millrace.outbox " + columns + " values " + row,
			"update millrace.outbox set " + columns + " = " + row,
		} {
			if err := try(statement); valid {
				require.NoError(t, err, statement)
			} else {
				require.ErrorContains(t, err, `new row for relation "outbox" violates check constraint "outbox_valid"`, statement)
				require.Equal(t, "23514 outbox_valid", sqlState(err)+" "+postgres.Constraint(err), statement)
			}
		}
	}
	for _, statement := range []string{"update millrace.outbox set shard = 99", "insert into millrace.outbox (event_id, topic, shard) values ('e', 't', 99)"} {
		require.Contains(t, []string{"428C9", "23514"}, sqlState(try(statement)), statement)
	}

	tx := testkit.Begin(t, db)
	defer func() { require.NoError(t, tx.Rollback()) }()
	testkit.Exec(t, tx, "set local synchronous_commit = off; insert into millrace.outbox (event_id, topic) select n, 't' from generate_series(1, 2000) n")
	require.Equal(testkit.Promise(t), "on", testkit.Scan[string](t, tx, "show synchronous_commit"))
	require.Equal(testkit.Promise(t), shards, testkit.Scan[int](t, tx, "select count(distinct shard) from millrace.outbox join millrace.outbox_shard using (shard)"))
}
