package cli_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestEventsAreFoundByTheStartOfAnIDByCorrelationAndByCause(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	do := operate(t, dsn)
	const order = "3f2a9c1e-0000-4000-8000-000000000001"
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, metadata) values ('`+order+`', 'orders', '{"correlation_id": "cart-1"}');
		select setval('millrace.outbox_position_seq', 5000);
		insert into millrace.outbox (event_id, topic, metadata) values ('mail-order-10', 'mails', '{"correlation_id": "cart-1", "causation_id": "`+order+`"}');
		select setval('millrace.outbox_position_seq', 500000);
		insert into millrace.outbox (event_id, topic) values ('other', 'orders'), ('other-2', 'orders')`)
	bury(t, db, "billing", "foreign-1")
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
	require.Equal(t, []string{"foreign-1 discarded"}, search("--discarded"))
	require.Empty(t, search("--id", "absent"))
	do(2, "event", "search", "--id", "3f2", "--discarded")

	require.Regexp(t, "caused .*mail-order-10", do(0, "event", "trace", order[:8]).stdout)
	require.Regexp(t, "caused by .*"+order, do(0, "event", "trace", "mail-order-10").stdout)
	require.Contains(t, do(5, "event", "trace", "mail-order-1").stderr, `"mail-order-10"`)
	require.Contains(t, do(5, "event", "trace", "oth").stderr, `several event ids, such as ["other" "other-2"]`)
}
