package inbox_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/internal/transport"
)

func TestParkedEventsGetTheWorkersThatThePoolCanServe(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		pool, workers, batch, claimed int
		waits                         bool
	}{
		"the default pool":        {pool: 24, workers: 16, claimed: 16},
		"a small pool":            {pool: 10, workers: 16, claimed: 6},
		"calls on a small pool":   {pool: 10, workers: 16, waits: true, claimed: 16},
		"batches":                 {pool: 24, workers: 120, batch: 30, claimed: 16},
		"batches without a limit": {workers: 120, batch: 30, claimed: 16},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			store, db := newStore(t)
			db.SetMaxOpenConns(c.pool)
			for i := range 20 {
				park(t, store, keyed(fmt.Sprint(i), fmt.Sprint(i)))
			}
			workers := &transport.Workers{Batch: c.batch, Waits: c.waits}
			workers.Open(c.workers)
			subscriber, err := inbox.NewSubscriber(db, inbox.SubscriberConfig{Consumer: "projection"}, nil)
			require.NoError(t, err)
			defer subscriber.Close()
			messages, err := transport.Consumer{Workers: workers}.Subscribe(t.Context(), subscriber, "orders")
			require.NoError(t, err)
			defer testkit.Receive(t, messages).Nack()
			require.Equal(t, c.claimed, testkit.Scan[int](t, db, "select count(*) from millrace.inbox where claim > 0"))
		})
	}
}

func TestAnEventThatOutlastsItsClaimKeepsOneWorker(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	park(t, store, keyed("slow", "a"))
	_, messages := subscribe(t, db, inbox.SubscriberConfig{PollInterval: 10 * time.Millisecond})
	slow := testkit.Receive(t, messages)
	testkit.Exec(t, db, "update millrace.inbox set due_at = millrace.clock()")
	park(t, store, keyed("later", "b"))
	later := testkit.Receive(t, messages)
	defer later.Ack()
	defer slow.Ack()
	require.Equal(t, "later", later.UUID)
	handle(t, store, inHand(slow))
}
