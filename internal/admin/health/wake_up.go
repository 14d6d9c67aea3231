package health

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// maxChannel is how long a channel's name may be, in bytes.
const maxChannel = 63

func (e *examination) trigger(ctx context.Context) Result {
	var enabled, ofTimers bool
	var preparable int
	e.row(ctx, e.file("wake_up"), e.config.Schema)(&enabled, &ofTimers, &preparable)
	var remedies []string
	if enabled {
		remedies = append(remedies, "alter table "+postgres.Quote(e.config.Schema)+".outbox disable trigger outbox_wake_up")
	}
	if ofTimers {
		remedies = append(remedies, "alter table "+postgres.Quote(e.config.Schema)+".outbox_timer disable trigger outbox_wake_up")
	}
	switch {
	case preparable > 0 && remedies != nil:
		what := "wrote an event or set a timer"
		if !enabled {
			what = "set a timer"
		}
		return warning("enabled, and max_prepared_transactions=%d: a transaction that %s can not be prepared. Set it to 0, or if writers prepare, run: %s",
			preparable, what, strings.Join(remedies, "; "))
	case !enabled && e.config.DirectURL != "":
		return warning("disabled, so relays find events only by polling. Unless you use PREPARE TRANSACTION, run: alter table %s.outbox enable trigger outbox_wake_up", postgres.Quote(e.config.Schema))
	case !enabled:
		return ok("disabled; new events are found by polling")
	}
	return ok("enabled; max_prepared_transactions=0, so nothing needs it disabled")
}

// listen checks that a notification arrives at the address where the relay listens.
func (e *examination) listen(ctx context.Context) Result {
	if e.config.DirectURL == "" {
		return skipped("relay.wake_up is off: new events are found by polling. %s", ownSetting)
	}
	// LISTEN through a pooler would leave a pooled server process listening, and no client could stop it.
	if !e.config.ListenElsewhere && (e.take(e.pooled(ctx)) || e.err != nil) {
		return warning("the relay cannot listen through a pooler in transaction mode: give the server's own address, or set MILLRACE_RELAY_WAKE_UP=false and poll")
	}
	conn, err := connectListener(ctx, e.config.DirectURL)
	if err != nil {
		return e.skip(ctx, err)
	}
	defer conn.Close(context.WithoutCancel(ctx)) //nolint:errcheck // it has done what it was for
	channel := "outbox_wake_up_" + e.config.Schema
	channel = channel[:min(len(channel), maxChannel)]
	if _, err := conn.Exec(ctx, "listen "+pgx.Identifier{channel}.Sanitize()); err != nil {
		return e.skip(ctx, err)
	}
	mark := "doctor " + uuid.NewString()
	if _, err := e.DB.ExecContext(ctx, "select pg_notify($1::text, $2::text)", channel, mark); err != nil {
		return e.skip(ctx, err)
	}
	for {
		notification, err := conn.WaitForNotification(ctx)
		switch {
		case errors.Is(ctx.Err(), context.DeadlineExceeded):
			return warning("no notification arrived within %s: give an address that leads to the server itself, or set MILLRACE_RELAY_WAKE_UP=false and poll", e.config.Timeout)
		case err != nil:
			return e.skip(ctx, err)
		case notification.Payload == mark:
			return ok("a notification arrives at this command's address. Doctor cannot see whether a relay in your program listens: " +
				"a forwarder without Outbox.DirectURL only polls")
		}
	}
}

// connectListener connects as the relay does. The errors do not repeat the address: it may hold a password.
func connectListener(ctx context.Context, url string) (*pgx.Conn, error) {
	config, err := postgres.ParsePGX(url)
	if err != nil {
		return nil, errors.New("the listener cannot parse the address, or cannot read a file that it names")
	}
	config.DefaultQueryExecMode = pgx.QueryExecModeSimpleProtocol
	conn, err := pgx.ConnectConfig(ctx, config)
	if connecting, ok := errors.AsType[*pgconn.ConnectError](err); ok {
		return nil, fmt.Errorf("the listener does not connect: %w", postgres.ExplainLogin(url, connecting.Unwrap())) // without user and database
	}
	return conn, err
}
