package testkit

import (
	"context"

	"github.com/jackc/pgx/v5/pgconn"
)

// idleSessions keeps connections to the server's own database, because connecting costs almost as much as copying a template. A
// sql.DB would keep a goroutine too, which the tests' leak checks would report.
var idleSessions = make(chan *pgconn.PgConn, 2)

// onServer runs a statement outside the databases of tests.
func onServer(statement string) error {
	ctx, cancel := context.WithTimeout(context.Background(), statementTimeout)
	defer cancel()
	session, err := takeSession(ctx)
	if err != nil {
		return err
	}
	defer putSession(ctx, session)
	return session.Exec(ctx, statement).Close()
}

// putSession keeps a connection for the next statement, or closes it. After a slow write, pgx leaves a goroutine reading from the
// connection. SyncConn ends it.
func putSession(ctx context.Context, session *pgconn.PgConn) {
	if session.SyncConn(ctx) == nil {
		select {
		case idleSessions <- session:
			return
		default:
		}
	}
	_ = session.Close(ctx) // the statement's result stands either way
}

func takeSession(ctx context.Context) (*pgconn.PgConn, error) {
	select {
	case session := <-idleSessions:
		if session.Ping(ctx) == nil { // a failed ping closes the connection
			return session, nil
		}
	default:
	}
	server, err := serverDSN()
	if err != nil {
		return nil, err
	}
	return pgconn.Connect(ctx, server)
}
