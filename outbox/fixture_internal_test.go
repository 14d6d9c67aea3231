package outbox

import (
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox/internal/tables"
)

// enterRelay enters a relay into the register.
func enterRelay(t *testing.T, db *sql.DB) *tables.Register {
	t.Helper()
	r := tables.NewRegister(db, DefaultSchema, time.Minute)
	require.NoError(t, r.Enter(t.Context(), "test"))
	return r
}

// insertEvents writes events, id-1 and so on, under keys of their own.
func insertEvents(t *testing.T, db *sql.DB, n int) {
	t.Helper()
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, partition_key, payload)
		select 'id-' || n, 'orders', 'key-' || n, 'payload' from generate_series(1, $1) n`, n)
}
