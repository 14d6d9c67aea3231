package pipeline_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"sync/atomic"
	"testing"

	"github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

// watchedLogins calls refused after each login that has failed.
type watchedLogins struct {
	driver.Connector
	refused func()
}

func (w watchedLogins) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := w.Connector.Connect(ctx)
	if err != nil {
		w.refused()
	}
	return conn, err
}

func TestPublishWaitsForAFullServerButNotForARevokedLogin(t *testing.T) {
	t.Parallel()
	owner, dsn := testkit.MigratedDatabase(t)
	connector, err := pq.NewConnector(testkit.As(t, dsn, migrations.Writer))
	require.NoError(t, err)
	var alter string
	var refusals atomic.Int32
	db := sql.OpenDB(watchedLogins{connector, func() {
		if refusals.Add(1)%5 == 0 {
			testkit.Exec(t, owner, alter+" login connection limit -1")
		}
	}})
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	db.SetMaxIdleConns(0)
	alter = testkit.Scan[string](t, db, "select format('alter role %I', current_user)")
	s := newSenderOn(t, db, pipeline.Config{Broker: pipeline.Postgres})
	s.db = owner

	for _, metadata := range [][]string{nil, {event.IDKey, "needs a transaction"}} {
		testkit.Exec(t, owner, alter+" connection limit 0")
		s.publish("orders", plain(t.Context(), "waited", metadata...))
	}
	testkit.Exec(t, owner, alter+" nologin")
	require.ErrorContains(t, s.Publisher().Publish("orders", plain(t.Context(), "refused")), "not permitted to log in")
	require.Equal(t, []string{"waited", "waited"}, s.unerased())
}

func TestAPublishThatMeetsStatementTimeoutNamesIt(t *testing.T) {
	t.Parallel()
	owner, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, owner, `create function hang() returns trigger language plpgsql as $$ begin perform pg_sleep(60); return new; end $$;
		create trigger hang before insert on millrace.outbox for each row execute function hang()`)
	s := newSenderOn(t, testkit.Open(t, "pgx", dsn+"&statement_timeout=500"), pipeline.Config{Broker: pipeline.Postgres})
	err := s.Publisher().Publish("orders", plain(t.Context(), "a"))
	require.ErrorIs(t, err, outbox.ErrOutcomeUnknown)
	require.ErrorContains(t, err, "statement timeout")
	require.NotContains(t, err.Error(), "lost")
}
