package outbox_test

import (
	"database/sql"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
)

func TestOneURLServesTheConnectorAndTheListener(t *testing.T) {
	t.Parallel()
	for name, parameters := range map[string]string{
		"pgxpool":         "pool_max_conns=5&pool_min_conns=1&pool_max_conn_lifetime=1h&pool_ping_timeout=1s&options=-c%20pool_shop.name%3Da",
		"pgx":             "default_query_exec_mode=exec&statement_cache_capacity=0&description_cache_capacity=0&pool_shop.name=a",
		"pgx's own login": "require_auth=!gss&sslcertmode=disable&pool_max_conns=5&pool_shop.name=a",
		"libpq":           "hostaddr=127.0.0.1&ssl_min_protocol_version=TLSv1.3&datestyle=ISO%2C+MDY&pool_shop.name=a",
		"lib/pq":          "binary_parameters=yes&options=-c+pool_shop.name%3Da",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, dsn := testkit.MigratedDatabase(t)
			dsn += "&" + parameters
			connector, err := outbox.NewConnector(outbox.ConnectorConfig{URL: dsn})
			require.NoError(t, err)
			db := sql.OpenDB(connector)
			t.Cleanup(func() { require.NoError(t, db.Close()) })
			require.Equal(t, "a", testkit.Scan[string](t, db, "select current_setting($1)", "pool_shop.name"))

			s, err := outbox.NewSubscriber(db, outbox.SubscriberConfig{DirectURL: dsn}, nil)
			subscribe(t, s, err)
			require.Eventually(t, func() bool { return listeners(t, db) == 1 }, 30*time.Second, 10*time.Millisecond)
		})
	}
}

func TestAFailingDirectURLLogsNoPartOfItsPassword(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	log := &testkit.Log{}
	split := strings.Replace(dsn, "?", "kV9wX2@127.0.0.1/shop?", 1) // as if the password had an @ and a /
	s, err := outbox.NewSubscriber(db, outbox.SubscriberConfig{DirectURL: split}, log)
	subscribe(t, s, err)
	require.Eventually(t, func() bool { return strings.Contains(log.String(), "percent-encode") }, 30*time.Second, 10*time.Millisecond)
	testkit.NoPartOf(t, "kV9wX2", log.String())
}

func TestDirectURLIsNotRepeatedInErrors(t *testing.T) {
	t.Parallel()
	err := outbox.SubscriberConfig{DirectURL: "postgres://u:hidden-example@127.0.0.1:port/d"}.Validate()
	require.ErrorContains(t, err, "DirectURL")
	require.NotContains(t, err.Error(), "hidden-example")
}

// url.Values writes the space as a plus. The relay must start with a URL that its pool on lib/pq accepts.
func TestADirectURLMayBeWrittenForLibPQ(t *testing.T) {
	t.Parallel()
	require.NoError(t, outbox.SubscriberConfig{DirectURL: "postgres://u@127.0.0.1/d?datestyle=ISO%2C+MDY"}.Validate())
}
