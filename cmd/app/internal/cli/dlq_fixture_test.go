package cli_test

import (
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
)

func deadLetter(t *testing.T, db *sql.DB, consumer, id string) {
	t.Helper()
	store, err := inbox.NewStore(db, inbox.Config{})
	require.NoError(t, err)
	_, err = store.Bury(t.Context(), inbox.Event{
		Consumer: consumer, ID: id, Delivery: event.Delivery{Topic: "orders", Partition: 2, Offset: 7, Key: []byte("k")}, HasDelivery: true,
		Payload: []byte(`{"n":1}`), Headers: map[string]string{"event_id": id}, Attempts: 4,
	}, inbox.Death{Class: inbox.ClassTransient, FirstError: "first", LastError: "last"}, nil)
	require.NoError(t, err)
}

// operate makes a function that runs a command and sees its exit code.
func operate(t *testing.T, dsn string) func(code int, args ...string) result {
	return func(code int, args ...string) result {
		t.Helper()
		done := run(t, command(t, millrace, []string{"MILLRACE_DATABASE_URL=" + dsn}, args...))
		require.Equal(t, code, done.code, "%s\n%s", done.stdout, done.stderr)
		return done
	}
}
