package postgres_test

import (
	"context"
	"errors"
	"net"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestAProxyWithoutItsServerIsUnreachable(t *testing.T) {
	t.Parallel()
	_, dsn := testkit.MigratedDatabase(t)
	for name, serve := range map[string]func(client net.Conn, _ string){
		"it closes at once": func(client net.Conn, _ string) { client.Close() },
		"it closes after the first request": func(client net.Conn, _ string) {
			defer client.Close()
			const bufferBytes = 4096
			if _, err := client.Read(make([]byte, bufferBytes)); err != nil {
				t.Log(err)
			}
		},
	} {
		for _, driver := range []string{"postgres", "pgx"} {
			t.Run(name+", "+driver, func(t *testing.T) {
				err := testkit.Open(t, driver, testkit.Listen(t, dsn, serve)).PingContext(t.Context())
				require.True(t, postgres.Unreachable(err), "%v", err)
			})
		}
	}
}

func TestAServerThatWorksIsNotUnreachable(t *testing.T) {
	const readOnlyTransaction = "25006"
	full := &pgconn.PgError{Code: postgres.TooManyConnections}
	pooler := func(text string) error { return &pgconn.PgError{Code: postgres.ProtocolViolation, Message: text} }
	for name, c := range map[string]struct {
		err         error
		unreachable bool
	}{
		"it starts":                      {&pgconn.PgError{Code: postgres.CannotConnectNow}, true},
		"its name is unknown":            {&net.DNSError{IsNotFound: true}, true},
		"its pooler cannot reach it":     {pooler("server login has been failing, try again later (server_login_retry)"), true},
		"its pooler is full":             {pooler("no more connections allowed (max_client_conn)"), false},
		"it is full":                     {full, false},
		"it is full, and another is off": {errors.Join(&net.OpError{Op: "dial", Err: net.ErrClosed}, full), false},
		"it is read-only":                {&pgconn.PgError{Code: readOnlyTransaction}, false},
		"it is slow":                     {context.DeadlineExceeded, false},
		"nothing has failed":             {nil, false},
	} {
		require.Equal(t, c.unreachable, postgres.Unreachable(c.err), name)
	}
}
