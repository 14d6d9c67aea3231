package outbox_test

import (
	"database/sql"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
)

// woken starts a relay that rarely polls. It returns when the relay listens and has just polled without result. The next
// poll is seconds away, so any earlier delivery was caused by a notification.
func woken(t *testing.T, db *sql.DB, dsn, schema string) (received func(id string)) {
	t.Helper()
	s, err := outbox.NewSubscriber(db, outbox.SubscriberConfig{Schema: schema, PollInterval: time.Hour, MinBackoff: time.Millisecond, DirectURL: dsn}, nil)
	messages := subscribe(t, s, err)
	becomesIdle(t, db)
	return func(id string) {
		t.Helper()
		select {
		case msg := <-messages:
			require.Contains(t, string(msg.Payload), fmt.Sprintf("%q", id))
			msg.Ack()
		case <-time.After(4 * time.Second):
			require.Fail(t, "nobody woke the relay")
		}
	}
}

func becomesIdle(t *testing.T, db *sql.DB) {
	t.Helper()
	var last time.Time
	require.Eventually(t, func() bool {
		read := testkit.Scan[sql.NullTime](t, db, `select max(query_start) from pg_stat_activity where datname = current_database()
			and query ~ '^-- Reads (what no earlier read|the events that have committed)' and pid <> pg_backend_pid()`)
		if !read.Time.After(last) { // or the connection has done something else meanwhile
			return false
		}
		paused := read.Time.Sub(last)
		last = read.Time
		return paused > 2*time.Second && paused < time.Hour
	}, time.Minute, 10*time.Millisecond, "the relay looks again and again")
}

func listeners(t *testing.T, db *sql.DB) int {
	t.Helper()
	return testkit.Scan[int](t, db, `select count(*) from pg_stat_activity where datname = current_database()
		and application_name = 'millrace wake-up' and query like 'listen %' and state = 'idle'`)
}

func TestARelayWithoutDirectURLPolls(t *testing.T) {
	db := testkit.Migrated(t)
	s, err := outbox.NewSubscriber(db, quickConfig(), nil)
	messages := subscribe(t, s, err)
	insertOrder(t, db, "a", 1)
	testkit.Receive(t, messages).Ack()
	require.Zero(t, listeners(t, db))
}
