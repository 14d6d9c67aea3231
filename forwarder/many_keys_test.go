package forwarder_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// Each batch has hundreds of keys. One key in a hundred is refused for good, and another fails once.
func TestMoreKeysThanABatchHoldsKeepTheirOrder(t *testing.T) {
	t.Parallel()
	const keys, refused = 1200, 12
	both(t, func(t *testing.T, publisher message.Publisher, wire *recorder) {
		db, config := testkit.Migrated(t), parallel()
		config.Outbox.BatchSize, config.Outbox.MaxAttempts = 1000, 1
		testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, aggregate_type, aggregate_id, aggregate_version, partition_key)
			select k || '-' || v, 'orders', 'order', k, v, k from generate_series(1, $1::int) k, generate_series(1, 3) v order by k, v`, keys)
		failed := map[string]bool{}
		wire.set(func(_ string, msg *message.Message) error {
			switch {
			case strings.HasSuffix(msg.UUID, "99-2"):
				return tooLarge
			case strings.HasSuffix(msg.UUID, "77-1") && !failed[msg.UUID]:
				failed[msg.UUID] = true
				return errors.New("leader not available")
			}
			return nil
		})
		runLogged(t, db, publisher, config, nil)
		testkit.AwaitQuery(t, db, 3*keys, soon, tick,
			"select (select count(*) from millrace.outbox_receipt) + (select count(*) from millrace.outbox_parked where event_id like '%99-_')")
		require.Equal(testkit.Promise(t), 3*keys-2*refused, inOrder(t, wire))
	})
}
