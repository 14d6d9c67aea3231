package wakeup

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// connect opens the listener's connection, which holds the process's lock.
func (l *Listener) connect(ctx context.Context) (*pgconn.HijackedConn, error) {
	conn, err := l.open(ctx)
	if err != nil {
		return nil, err
	}
	if err := l.lock(ctx, conn); err != nil {
		return nil, err
	}
	return conn.Hijack()
}

func (l *Listener) open(ctx context.Context) (*pgconn.PgConn, error) {
	config, err := postgres.PrepareLogin(ctx, l.config.URL, l.config.BeforeConnect)
	if err != nil {
		return nil, err
	}
	config.RuntimeParams["application_name"] = cmp.Or(config.RuntimeParams["application_name"], "millrace wake-up")
	ctx, cancel := context.WithTimeout(ctx, l.config.AnswerBound*time.Duration(1+len(config.Fallbacks))) // the first host may be silent
	defer cancel()
	conn, err := pgconn.ConnectConfig(ctx, &config.Config)
	if connecting, ok := errors.AsType[*pgconn.ConnectError](err); ok {
		err = connecting.Unwrap() // without user and database
	}
	if err != nil {
		return nil, postgres.ExplainLogin(l.config.URL, err)
	}
	return conn, nil
}

// lock takes the process's lock. It returns an error only if the connection is lost, because wake-ups work without the lock.
func (l *Listener) lock(ctx context.Context, conn *pgconn.PgConn) error {
	if l.config.Presence == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, l.config.AnswerBound)
	defer cancel()
	err := l.config.Presence.Lock(ctx, conn, l.tryLogin)
	if err == nil || conn.IsClosed() {
		return err
	}
	l.config.Logger.Info("If this process is killed, others wait for its leases to end", watermill.LogFields{"error": err.Error()})
	return nil
}

// tryLogin is the listener's presence.Login.
func (l *Listener) tryLogin(ctx context.Context) error {
	conn, err := l.open(ctx)
	if err != nil {
		return err
	}
	return conn.Close(ctx)
}

// withdrawNames keeps an orderly stop from looking like a kill. It does not wait for the answer, so a silent server cannot delay Close.
func (l *Listener) withdrawNames(conn *pgconn.HijackedConn) {
	if l.config.Presence == nil {
		return
	}
	statement := l.config.Presence.WithdrawStatement()
	if statement == "" {
		return
	}
	sender := pgproto3.NewFrontend(nil, conn.Conn) // conn.Frontend belongs to receive
	sender.Send(&pgproto3.Query{String: statement})
	sender.Send(&pgproto3.Terminate{})
	if err := sender.Flush(); err != nil { // it fits into the socket's buffer
		l.config.Logger.Debug("Cannot tell other processes that this one stops", watermill.LogFields{"error": err.Error()})
	}
}
