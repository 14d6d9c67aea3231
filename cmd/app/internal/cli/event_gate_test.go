//go:build gate

package cli_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestEventsAreFoundByTheStartOfAnIDByCorrelationAndByCause(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	do := operate(t, dsn)
	const order = "3f2a9c1e-0000-4000-8000-000000000001"
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, metadata) values ('`+order+`', 'orders', '{"correlation_id": "cart-1", "millrace_uuid": "logged"}');
		select setval('millrace.outbox_position_seq', 5000);
		insert into millrace.outbox (event_id, topic, metadata) values ('mail-order-10', 'mails', '{"correlation_id": "cart-1", "causation_id": "`+order+`"}');
		insert into millrace.outbox (event_id, topic, metadata) values ('bounce', 'bounces', '{"causation_id": "mail-order-10"}');
		select setval('millrace.outbox_position_seq', 500000);
		insert into millrace.outbox (event_id, topic) values ('other', 'orders'), ('other-2', 'orders')`)
	deadLetter(t, db, "billing", "foreign-1")
	testkit.Exec(t, db, "update millrace.inbox set kafka_partition = null, kafka_offset = null") // so that no topic is left to read
	do(0, "dlq", "discard", "foreign-1", "--reason", "r")
	search := func(args ...string) (found []string) {
		var report struct {
			Complete bool
			Events   []struct {
				ID    string `json:"event_id"`
				State string
			}
		}
		do(0, append([]string{"event", "search", "--json"}, args...)...).document(t, &report)
		require.True(t, report.Complete)
		for _, e := range report.Events {
			found = append(found, e.ID+" "+e.State)
		}
		return found
	}
	require.Equal(t, []string{order + " pending"}, search("--id", "3f2"))
	require.Equal(t, []string{"mail-order-10 pending", order + " pending"}, search("--correlation", "cart-1"))
	require.Equal(t, []string{order + " pending"}, search("--correlation", "cart-1", "--topic", "orders"))
	require.Equal(t, []string{"mail-order-10 pending"}, search("--caused-by", order))
	require.Equal(t, []string{order + " pending"}, search("--uuid", "logged"))
	require.Equal(t, []string{"other pending"}, search("--uuid", "other"))
	require.Empty(t, search("--uuid", "absent"))
	require.Equal(t, []string{"foreign-1 discarded"}, search("--discarded"))
	require.Empty(t, search("--id", "absent"))
	do(2, "event", "search", "--id", "3f2", "--discarded")

	require.Regexp(t, `(?s)hop 2 +caused +mail-order-10.*mails.*hop 3 +caused +bounce.*bounces`, do(0, "event", "trace", order[:8]).stdout)
	require.Regexp(t, "caused by .*"+order, do(0, "event", "trace", "mail-order-10").stdout)
	require.Contains(t, do(5, "event", "trace", "mail-order-1").stderr, `"mail-order-10"`)
	require.Contains(t, do(5, "event", "trace", "oth").stderr, `several event ids, such as ["other" "other-2"]`)

	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, metadata)
		values ('copy', 'poison', '{"millrace_uuid": "logged"}'), ('namesake', 'orders', '{"millrace_uuid": "other"}')`)
	byUUID := do(0, "event", "trace", "logged")
	require.Regexp(t, "caused .*mail-order-10", byUUID.stdout)
	require.Regexp(t, "(?s)"+order+".*event search --uuid logged", byUUID.stderr)
	require.Empty(t, do(0, "event", "trace", "other").stderr, "an event_id goes before a UUID")

	testkit.Exec(t, db, `insert into millrace.outbox (position, event_id, topic) overriding system value
		select n * 1e9, 'later-' || n, 'orders' from generate_series(1, 10) n`)
	require.Contains(t, do(5, "event", "trace", "logged").stderr, "event search --uuid logged", "a trace does not read the whole outbox")
}

func TestACustomersEventsAreFoundInTheOutbox(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	do := operate(t, dsn)
	testkit.Exec(t, db, `select millrace.publish('orders', t || '.paid', '{}', 'order', t || '/4711', tenant => t) from unnest('{acme,other}'::text[]) t;
		insert into millrace.outbox_parked (shard, position, event_id, topic, partition_key, state, blocks)
		select shard, position, event_id, topic, partition_key, 'quarantined', false from millrace.outbox`)
	for _, line := range []string{
		"event search --tenant acme", "event search --key acme/4711", "event search --metadata tenant=acme", "event search --aggregate acme/4711",
		"event search --aggregate order/acme/4711 --tenant acme", "event search --metadata aggregate_id=acme/4711",
		"outbox list --tenant acme", "outbox list --key acme/4711", "outbox list --type acme.paid",
	} {
		found := do(0, strings.Fields(line)...)
		require.Regexp(t, `acme.paid +acme +acme/4711`, found.stdout, line)
		require.NotContains(t, found.stdout, "other", line)
		require.Empty(t, found.stderr, line)
	}
	id := testkit.Scan[string](t, db, "select event_id from millrace.outbox where tenant = 'acme'")
	require.Contains(t, do(0, "event", "search", "--id", id, "--tenant", "acme").stdout, "events: 1")
	require.Contains(t, do(0, "event", "search", "--id", id, "--tenant", "other").stdout, "events: 0")
	require.Contains(t, do(0, "event", "search", "--tenant", "absent", "--scan", "1").stdout, "has read all events since")
	do(0, "outbox", "discard", "--tenant", "acme", "--reason", "r", "--confirm", "1:DIGEST")
}
