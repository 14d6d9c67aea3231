//go:build gate

package health_test

import (
	"database/sql"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/erasure"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/health"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/retention"
)

// Each problem is reported by its own check and by no other check.
func TestEachTroubleIsToldByItsOwnCheck(t *testing.T) {
	type statuses = map[string]health.Status
	const relay = "00000000-0000-0000-0000-000000000001"
	for trouble, c := range map[string]struct {
		provoke func(p *patient)
		want    func(p *patient) statuses
		detail  string // of one of them
	}{
		"sequence was reset": {
			func(p *patient) { p.execute("alter sequence millrace.outbox_position_seq restart") },
			func(*patient) statuses {
				return statuses{"schema.sequence": health.Failed, "schema.moved": health.Failed}
			}, "select millrace.renew_transaction_ids()",
		},
		"another sequence was not copied": {
			func(p *patient) { p.execute("alter sequence millrace.schema_version_id_seq restart") },
			only("schema.moved", health.Failed), "schema_version_id_seq",
		},
		"ids of another cluster": {
			func(p *patient) {
				p.execute(`with old as (delete from millrace.outbox_receipt_batch returning *)
					insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version, xid)
					select shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version, '1000000000000' from old`)
			},
			only("schema.moved", health.Warning), "select millrace.renew_transaction_ids()",
		},
		"sequence hands out in advance": {
			func(p *patient) { p.execute("alter sequence millrace.outbox_position_seq cache 10") },
			only("schema.sequence_cache", health.Failed), "cache 1",
		},
		"migrated by a newer program": {
			func(p *patient) {
				p.execute("insert into millrace.schema_version (version_id, is_applied) values (999, true)")
			},
			only("schema.version", health.Failed), "999 is newer",
		},
		"migration is pending": {
			func(p *patient) { p.execute("delete from millrace.schema_version where version_id = 4") },
			only("schema.version", health.Failed), "migrate up",
		},
		"shard row is missing": {
			func(p *patient) { p.execute("delete from millrace.outbox_shard where shard = 7") },
			only("schema.shards", health.Failed), "rows: 63",
		},
		"control row is missing": {
			func(p *patient) { p.execute("truncate millrace.retention_control") },
			only("schema.rows", health.Failed), "retention_control",
		},
		"restore has weakened a trigger": {
			func(p *patient) { p.execute("alter table millrace.outbox enable trigger all") },
			only("schema.triggers", health.Warning), "Run: alter table millrace.outbox enable always trigger check_event",
		},
		"trigger is disabled": {
			func(p *patient) { p.execute("alter table millrace.inbox disable trigger note_purged") },
			only("schema.triggers", health.Warning), "Run: alter table millrace.inbox enable trigger note_purged",
		},
		"version table was emptied": {
			func(p *patient) { p.execute("truncate millrace.schema_version") },
			only("schema.version", health.Failed), "put them back",
		},
		"clock was replaced": {
			func(p *patient) {
				p.execute("create or replace function millrace.clock() returns timestamptz language sql as $$ select clock_timestamp() + interval '1 h' $$")
			},
			only("clock.database", health.Warning), "1h0m0s",
		},
		"commit is not waited for": {
			func(p *patient) { p.set("synchronous_commit", "off") }, only("postgres.synchronous_commit", health.Warning), "on for this role",
		},
		"statements are cut short": {
			func(p *patient) { p.set("statement_timeout", "'2s'") }, only("postgres.statement_timeout", health.Warning), "2s",
		},
		"locks are not waited for": {
			func(p *patient) { p.set("lock_timeout", "'100ms'") }, only("postgres.lock_timeout", health.Warning), "100ms",
		},
		"hung writers are ended": {
			func(p *patient) { p.set("idle_in_transaction_session_timeout", "'1min'") }, only("postgres.idle_in_transaction", health.OK), "1m0s",
		},
		"nobody tells of new events": {
			func(p *patient) { p.execute("alter table millrace.outbox disable trigger outbox_wake_up") },
			only("wake_up.trigger", health.Warning), "enable trigger",
		},
		"listening leads elsewhere": {
			func(p *patient) {
				p.config.DirectURL, p.config.ListenElsewhere, p.config.Timeout = testkit.DSN(p.t), true, time.Second
			},
			only("wake_up.listen", health.Warning), "MILLRACE_RELAY_WAKE_UP=false",
		},
		"transaction stays open": {
			func(p *patient) {
				p.config.LongTransaction = time.Millisecond
				tx, err := testkit.Open(p.t, "postgres", p.dsn+"&application_name=nightly").Begin()
				require.NoError(p.t, err)
				p.t.Cleanup(func() { _ = tx.Rollback() })
				testkit.Exec(p.t, tx, "select pg_current_xact_id()")
				require.Eventually(p.t, func() bool {
					// The check names only the three oldest transactions of the server, which other tests share.
					var old bool
					return p.db.QueryRow(`select clock_timestamp() - xact_start > interval '2 ms'
						and (select count(*) from pg_stat_activity other where other.xact_start < own.xact_start) < 3 from pg_stat_activity own
						where datname = current_database() and application_name = 'nightly' and state = 'idle in transaction'`).Scan(&old) == nil && old
				}, time.Minute, 5*time.Millisecond)
			},
			only("horizon.transactions", health.Warning), "nightly",
		},
		"autovacuum is disabled for a table": {
			func(p *patient) {
				p.execute("alter table millrace.outbox_receipt_batch set (autovacuum_enabled = false)")
			},
			only("tables.autovacuum", health.Warning), "outbox_receipt_batch",
		},
		"rows of the outbox were updated": {
			func(p *patient) {
				db := testkit.Open(p.t, "postgres", p.dsn)
				testkit.Exec(p.t, db, "update millrace.outbox set payload = 'forged'")
				require.NoError(p.t, db.Close()) // which is when the server counts
				require.Eventually(p.t, func() bool {
					var updated int
					return p.db.QueryRow("select n_tup_upd from pg_stat_user_tables where relname = 'outbox'").Scan(&updated) == nil && updated == 3
				}, time.Minute, 10*time.Millisecond)
			},
			only("tables.updated", health.Warning), "outbox 3",
		},
		"inbox is unlogged": {
			func(p *patient) { p.execute("alter table millrace.inbox set unlogged") }, only("tables.logged", health.Warning), "inbox",
		},
		"small table is bloated": {
			func(p *patient) {
				p.execute("do $$ begin for i in 1 .. 1200 loop update millrace.outbox_shard set takeovers = 0; end loop; end $$")
			},
			only("tables.bloat", health.Warning), "outbox_shard",
		},
		"event is quarantined": {
			func(p *patient) {
				p.execute("delete from millrace.outbox_receipt_batch where positions = '{2}'")
				p.execute(`insert into millrace.outbox_parked (shard, position, event_id, topic, state, blocks)
					select shard, position, event_id, topic, 'quarantined', false from millrace.outbox where position = 2`)
			},
			only("outbox.quarantined", health.Failed), "outbox retry",
		},
		"event is refused again and again": {
			func(p *patient) {
				p.execute("delete from millrace.outbox_receipt_batch where positions = '{2}'")
				p.execute(`insert into millrace.outbox_parked (shard, position, event_id, topic, state, blocks, due_at)
					select shard, position, event_id, topic, 'retrying', false, millrace.clock() from millrace.outbox where position = 2`)
			},
			only("outbox.retrying", health.Warning), "state retrying",
		},
		"timer is overdue": {
			func(p *patient) {
				p.execute("insert into millrace.outbox_timer (topic, event_type, key, event_id, due_at) values ('t', 'x', 'k', 'e', now() - interval '1 h')")
			},
			only("outbox.timers", health.Warning), "1 overdue timer",
		},
		"topic is held": {
			func(p *patient) {
				p.execute(`insert into millrace.outbox_lane (shard, topic, frontier_snapshot, frontier_position, held, reason) values (3, $1, '1:1:', 0, true, 'unavailable')`, p.topic)
			},
			only("outbox.held", health.Failed), "unavailable in 1 shards",
		},
		"topic is paused": {
			func(p *patient) {
				p.execute("insert into millrace.outbox_pause (topic, reason, actor) values ($1, 'why', 'ann')", p.topic)
			},
			only("outbox.paused", health.Warning), "ann",
		},
		"relay is gone": {
			func(p *patient) {
				p.execute("update millrace.outbox_relay set lease_until = millrace.clock() - interval '1 h' where relay_id = $1", relay)
			},
			func(*patient) statuses {
				return statuses{"outbox.relays": health.Warning, "outbox.leases": health.Failed, "outbox.shards": health.Warning}
			}, "ended 1h0m",
		},
		"shard is nobody's": {
			func(p *patient) {
				p.execute("update millrace.outbox_shard set relay_id = null, claim_id = null where shard = 5")
			},
			only("outbox.shards", health.Warning), "1 of 64",
		},
		"event is suspected": {
			func(p *patient) {
				p.execute("update millrace.outbox_shard s set suspect = o.position from millrace.outbox o where o.shard = s.shard and o.event_id = 'b'")
			},
			only("outbox.suspects", health.Warning), "such as b",
		},
		"event was overlooked": {
			func(p *patient) {
				p.execute("delete from millrace.outbox_receipt_batch where positions = '{2}'")
				p.execute("update millrace.outbox_shard set frontier_snapshot = pg_current_snapshot(), frontier_position = 3")
			},
			only("outbox.overlooked", health.Warning), "neither sent nor parked (1)",
		},
		"topic is missing": {
			func(p *patient) { p.config.Topics = []string{"absent.topic"} },
			func(*patient) statuses {
				return statuses{
					"topic.exists:absent.topic": health.Failed, "topic.replication:absent.topic": health.Skipped,
					"topic.min_insync_replicas:absent.topic": health.Skipped, "topic.max_message_bytes:absent.topic": health.Skipped,
					"topic.cleanup_policy:absent.topic": health.Skipped, "topic.timestamp_type:absent.topic": health.Skipped,
					"topic.durability:absent.topic": health.Skipped,
				}
			}, "create it",
		},
		"topic takes less than is sent": {
			func(p *patient) { p.alter("max.message.bytes", "1000") }, ofTopic("topic.max_message_bytes", health.Failed), "takes 1000",
		},
		"topic is compacted": {
			func(p *patient) { p.alter("cleanup.policy", "compact") },
			// A record that is kept for ever can be redelivered after any deduplication window.
			func(p *patient) map[string]health.Status {
				return map[string]health.Status{"topic.cleanup_policy:" + p.topic: health.Warning, "retention.window": health.Warning}
			}, "tombstone",
		},
		"segments outlast the window": {
			func(p *patient) { p.alter("segment.ms", "864000000") }, only("retention.window", health.Warning), "segment.ms",
		},
		"topic wants more replicas than it has": {
			func(p *patient) { p.alter("min.insync.replicas", "2") }, ofTopic("topic.min_insync_replicas", health.Failed), "refused",
		},
	} {
		t.Run(trouble, func(t *testing.T) {
			p := newPatient(t)
			before := p.examine()
			c.provoke(p)
			want := c.want(p)
			p.becomes(before, want)
			details := ""
			for name, check := range p.examine() {
				if _, is := want[name]; is {
					details += check.Detail + "\n"
				}
			}
			require.Contains(t, details, c.detail)
		})
	}
}

func TestTheUpdatesOfRetentionAreNoTrouble(t *testing.T) {
	p := newPatient(t)
	p.execute(`truncate millrace.outbox, millrace.outbox_receipt_batch`)
	p.execute(`insert into millrace.outbox (event_id, topic, partition_key, created_at)
		values ('old', $1, 'k', now() - interval '30 days'), ('young', $1, 'k', now())`, p.topic)
	p.execute(`insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version, sent_at)
		select shard, 0, array_agg(position), '{0,0}', '{0,1}', '{1,1}', 1, min(created_at) from millrace.outbox group by shard`)
	p.execute(`insert into millrace.ledger_run (id, state, snapshot, lsn, anchor, watermark, plan, report, balanced)
		values (gen_random_uuid(), 'done', pg_current_snapshot(), '0/0', millrace.anchor(), now(), '{}', '{"topics":[]}', true)`)
	db := testkit.Open(t, "postgres", p.dsn)
	cleaner, err := retention.NewCleaner(db, retention.Config{}, nil)
	require.NoError(t, err)
	result, err := cleaner.Clean(t.Context())
	require.NoError(t, err)
	require.EqualValues(t, 1, result.Deleted["outbox"], result.Kept)
	p.awaitTwoTablesCounted(t, db, `relname = 'outbox_receipt_batch' and n_tup_upd > 0 or relname = 'outbox' and n_tup_del > 0`)
	require.Equal(t, health.OK, p.examine()["tables.updated"].Status)
}

func TestTheUpdatesOfAnErasureAreNoTrouble(t *testing.T) {
	p := newPatient(t)
	db := testkit.Open(t, "postgres", p.dsn)
	_, err := erasure.Erase(t.Context(), db, erasure.Request{EventIDs: []string{"a", "b"}}, inbox.By{Actor: "ann", Reason: "request 1"})
	require.NoError(t, err)
	p.awaitTwoTablesCounted(t, db, `relname = 'outbox' and n_tup_upd > 0 or relname = 'erased_event' and n_tup_ins > 0`)
	require.Equal(t, health.OK, p.examine()["tables.updated"].Status)
}

// awaitTwoTablesCounted closes db, which is when the server counts its work, and waits until two tables meet the condition.
func (p *patient) awaitTwoTablesCounted(t *testing.T, db *sql.DB, condition string) {
	t.Helper()
	require.NoError(t, db.Close())
	require.Eventually(t, func() bool {
		var counted int
		return p.db.QueryRow("select count(*) from pg_stat_user_tables where "+condition).Scan(&counted) == nil && counted == 2
	}, time.Minute, 10*time.Millisecond)
}

func only(name string, status health.Status) func(*patient) map[string]health.Status {
	return func(*patient) map[string]health.Status { return map[string]health.Status{name: status} }
}

func ofTopic(name string, status health.Status) func(*patient) map[string]health.Status {
	return func(p *patient) map[string]health.Status {
		return map[string]health.Status{name + ":" + p.topic: status}
	}
}

// These cases need their own server, because their settings apply only at start-up.
func TestPreparedTransactionsSlotsAndStandbysAreTold(t *testing.T) {
	server := testkit.StartPostgres(t, "max_prepared_transactions=5", "wal_level=logical", "fsync=off")
	db := testkit.Open(t, "postgres", server.DSN())
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{}))
	p := newPatientOn(t, db, server.DSN())
	before := p.examine()
	require.Equal(t, health.Warning, before["postgres.crash_safety"].Status)
	require.Equal(t, health.Warning, before["wake_up.trigger"].Status, "two-phase commit is possible, and impossible with it")
	for _, table := range []string{"outbox", "outbox_timer"} {
		remedy := "alter table millrace." + table + " disable trigger outbox_wake_up"
		require.Contains(t, strings.ReplaceAll(p.examine()["wake_up.trigger"].Detail, `"`, ""), remedy)
		p.execute(remedy)
	}
	require.NotContains(t, p.examine()["wake_up.trigger"].Detail, "disable trigger")
	p.execute("alter table millrace.outbox enable trigger outbox_wake_up; alter table millrace.outbox_timer enable trigger outbox_wake_up")

	p.config.LongTransaction = time.Nanosecond
	p.execute("begin; select pg_current_xact_id(); prepare transaction 'forgotten'")
	p.becomes(before, map[string]health.Status{"horizon.prepared": health.Warning})
	require.Contains(t, p.examine()["horizon.prepared"].Detail, `"forgotten" in postgres`)
	p.execute("rollback prepared 'forgotten'")

	p.execute("select pg_create_logical_replication_slot('nobody_reads', 'pgoutput')")
	p.becomes(before, map[string]health.Status{"horizon.slots": health.Warning})
	require.Contains(t, p.examine()["horizon.slots"].Detail, "nobody_reads (inactive")
	p.execute("select pg_drop_replication_slot('nobody_reads')")

	standby := testkit.Open(t, "postgres", server.DSN()+"&replication=database")
	require.NoError(t, standby.PingContext(t.Context()))
	p.becomes(before, map[string]health.Status{"postgres.failover": health.Warning})
	require.NoError(t, standby.Close())

	require.NoError(t, db.Close())
	require.NoError(t, server.Stop())
	data, err := filepath.Glob(filepath.Join(server.Config().StateDir, "*", "data"))
	require.NoError(t, err)
	require.Len(t, data, 1)
	require.NoError(t, os.WriteFile(filepath.Join(data[0], "standby.signal"), nil, 0o600))
	if os.Geteuid() == 0 {
		require.NoError(t, os.Chown(filepath.Join(data[0], "standby.signal"), 65534, 65534))
	}
	p.dsn = testkit.RestartPostgres(t, server).DSN()
	p.config.DirectURL, p.config.LongTransaction = p.dsn, 0
	p.reopen(nil)
	require.Equal(t, map[string]health.Status{"postgres.primary": health.Failed, "wake_up.listen": health.Skipped}, p.changed(before))
}

func TestAPoolerInTransactionModeIsFoundAndKeepsNobodyFromLooking(t *testing.T) {
	p := newPatient(t)
	before := p.examine()
	require.Contains(t, before["pooler.mode"].Detail, "of its own")
	pooled, err := url.Parse(testkit.PgBouncer(t, p.dsn))
	require.NoError(t, err)
	p.reopen(func(u *url.URL) { u.Host = pooled.Host })
	for range 5 {
		p.becomes(before, map[string]health.Status{"wake_up.listen": health.Warning})
		require.Contains(t, p.examine()["pooler.mode"].Detail, "transaction mode")
	}
	listening := testkit.Scan[int](t, p.db, "select count(*) from pg_stat_activity where datname = current_database() and query ilike 'listen %' and pid <> pg_backend_pid()")
	require.Zero(t, listening, "none of the pool's connections listens")

	p.config.ListenElsewhere = true // the server's own address
	p.becomes(before, map[string]health.Status{})
}

func TestRolesWithLeastPrivilegesMissNothingAndEachMissingGrantIsNamed(t *testing.T) {
	for _, c := range []struct{ purpose, revoke, missing string }{
		{health.ForWriter, "insert (payload, tenant) on millrace.outbox", `INSERT on "millrace".outbox (tenant, payload)`},
		{health.ForRelay, "delete on millrace.outbox_lane", `DELETE on "millrace".outbox_lane`},
		{health.ForConsumer, "update on millrace.inbox", `UPDATE on "millrace".inbox`},
		{health.ForOperator, "insert on millrace.audit", `INSERT on "millrace".audit (actor, action, subject, reason, detail)`},
		{health.ForRetention, "delete on millrace.outbox", `DELETE on "millrace".outbox`},
		{health.ForErasure, "select on millrace.erased_event", `SELECT on "millrace".erased_event`},
		{health.ForReconcile, "select on millrace.ledger_run", `SELECT on "millrace".ledger_run`},
	} {
		t.Run(c.purpose, func(t *testing.T) {
			p := newPatient(t)
			role := p.role(c.purpose)
			p.config.For = []string{c.purpose}
			before := p.examine()
			require.Equal(t, health.OK, before["rights."+c.purpose].Status, before["rights."+c.purpose].Detail)
			require.Equal(t, health.OK, before["rights.role"].Status)
			for name, check := range before {
				require.NotEqual(t, health.Failed, check.Status, "%s: %s", name, check.Detail)
			}
			if c.purpose == health.ForRelay {
				require.Equal(t, health.OK, before["schema.sequence"].Status, "a relay looks at it when it starts")
			}
			if c.purpose == health.ForOperator {
				require.Equal(t, health.Skipped, before["schema.sequence"].Status, "it may not, which newer servers do not say")
				require.Contains(t, before["schema.sequence"].Detail, "may not look at millrace.outbox_position_seq")
			}
			p.execute(fmt.Sprintf("revoke %s from %s", c.revoke, role))
			p.becomes(before, map[string]health.Status{"rights." + c.purpose: health.Failed})
			require.Contains(t, p.examine()["rights."+c.purpose].Detail, c.missing)
		})
	}
}

// With one shard, the column shard has a default instead of a generated expression.
func TestOneShardIsCounted(t *testing.T) {
	t.Parallel()
	testkit.AsInReadme(t)
	require.Equal(t, "1, in rows, constraint and the column shard", newPatient(t).examine()["schema.shards"].Detail)
}
