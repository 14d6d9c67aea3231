//go:build gate

package pipeline_test

import (
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strconv"
	"testing"

	"github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

// logIn returns what Open logs with an address, and the errors of Open and of NewConnector.
func logIn(t *testing.T, address string) (logged string, opened, connected error) {
	t.Helper()
	log := &testkit.Log{}
	p, opened := pipeline.Open(t.Context(), address, pipeline.Config{Broker: pipeline.Postgres}, log)
	if opened == nil {
		require.NoError(t, p.Close())
	}
	connector, connected := outbox.NewConnector(outbox.ConnectorConfig{URL: address})
	if connected == nil {
		db := sql.OpenDB(connector)
		connected = errors.Join(db.PingContext(t.Context()), db.Close())
	}
	return log.String(), opened, connected
}

// leadsElsewhere reports whether a driver would dial anything but the server. A misread password can name any host.
func leadsElsewhere(address, server string) bool {
	other := func(host string, port uint16) bool { return net.JoinHostPort(host, strconv.Itoa(int(port))) != server }
	if c, err := postgres.ParsePGX(address); err == nil {
		for _, fallback := range c.Fallbacks {
			if other(fallback.Host, fallback.Port) {
				return true
			}
		}
		if other(c.Host, c.Port) {
			return true
		}
	}
	c, err := postgres.ParsePQ(address)
	return err == nil && (other(c.Host, c.Port) || len(c.Multi) > 0 || c.Hostaddr.IsValid())
}

func TestAGeneratedPasswordLogsInOrIsRefusedWithItsCause(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	server, err := url.Parse(dsn)
	require.NoError(t, err)
	role := testkit.Role(t, dsn)
	for _, password := range testkit.Passwords(12) {
		testkit.Exec(t, db, "alter role "+role+" password "+pq.QuoteLiteral(password))
		for _, spelling := range testkit.Spellings(t, dsn, role, password) {
			if !spelling.Proper && leadsElsewhere(spelling.Address, server.Host) {
				continue // TestAnyPasswordIsReadOrExplainedAndNeverShown covers it without a connection
			}
			logged, opened, connected := logIn(t, spelling.Address)
			for _, err := range []error{opened, connected} {
				if spelling.Proper {
					require.NoError(t, err, spelling.Address)
				} else if err != nil {
					require.Regexp(t, "use postgres://|password authentication failed", err.Error(), spelling.Address)
				}
			}
			testkit.NoPartOf(t, password, fmt.Sprint(opened, connected, logged))
		}
	}
}

func TestAPastedPasswordThatPGXAcceptsWorks(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	server, err := url.Parse(dsn)
	require.NoError(t, err)
	const password = "Zq7h{#?^kV9w"
	role := testkit.Role(t, dsn)
	testkit.Exec(t, db, "alter role "+role+" superuser password '"+password+"'")
	address := "postgres://" + role + ":" + password + "@" + server.Host + server.Path + "?sslmode=disable"
	_, opened, connected := logIn(t, address)
	require.NoError(t, errors.Join(opened, connected))

	relay, err := outbox.NewSubscriber(db, outbox.SubscriberConfig{DirectURL: address}, nil)
	require.NoError(t, err)
	require.NoError(t, relay.Close())
}

// The address is right for a database with that name, and wrong for a password that ends in "/kV9wX2".
func TestAnAtSignInThePathWorksButIsNeverShown(t *testing.T) {
	t.Parallel()
	admin, dsn := testkit.Database(t)
	server, err := url.Parse(dsn)
	require.NoError(t, err)
	name := "kV9wX2@corp/" + rand.Text()
	address := "postgres://" + server.User.String() + "@" + server.Host + "/" + name + "?sslmode=disable"

	logged, opened, connected := logIn(t, address)
	require.ErrorContains(t, opened, "no such database")
	require.ErrorContains(t, connected, "percent-encode")
	require.Equal(t, "3D000", postgres.State(opened))
	testkit.NoPartOf(t, "kV9wX2", fmt.Sprint(opened, connected, logged))

	testkit.Exec(t, admin, "create database "+pq.QuoteIdentifier(name))
	defer testkit.Exec(t, admin, "drop database "+pq.QuoteIdentifier(name)+" with (force)")
	_, opened, connected = logIn(t, address)
	require.ErrorIs(t, opened, outbox.ErrNotMigrated)
	require.NoError(t, connected)
}
