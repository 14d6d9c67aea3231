package outbox

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/process/outage"
)

const (
	// probeInterval is how often the listener tests its connection with an empty statement.
	probeInterval = 90 * time.Second

	// answerBound limits the wait for the server when connecting, and for LISTEN and probes.
	answerBound = 10 * time.Second

	// maxChannel is how long a channel's name may be, in bytes.
	maxChannel = 63

	// shardsFreed is the payload with which a relay announces released shards. Notifications of events have no payload.
	shardsFreed = "shards"
)

var wakeUpsLost = outage.Lines{
	Begins: "The connection for wake-ups is lost; polling, and trying again until it is back",
	Lasts:  "The connection for wake-ups is still lost",
	Ends:   "The connection for wake-ups is back",
}

// listener holds a connection on which PostgreSQL announces committed events. A notification is only a hint: without it, the
// relay finds the events by polling.
//
// The listener speaks the protocol itself, on a connection that pgconn has opened, so Close can always end it. pq.Listener cannot
// be closed while it dials or waits for a probe.
type listener struct {
	config        SubscriberConfig
	logger        watermill.LoggerAdapter
	probeInterval time.Duration
	answerBound   time.Duration
	wakeUps       chan struct{}
	freed         chan struct{}
	muted         atomic.Bool
	changed       chan struct{} // muted has changed
	cancel        context.CancelFunc
	ended         chan struct{}
	stats         *counters
	db            *sql.DB // the relay's pool; may be nil
}

func newListener(config SubscriberConfig, logger watermill.LoggerAdapter) *listener {
	return &listener{
		config: config, logger: logger, probeInterval: probeInterval, answerBound: answerBound,
		wakeUps: make(chan struct{}, 1), changed: make(chan struct{}, 1), ended: make(chan struct{}), stats: newCounters(),
	}
}

// start begins to listen. The caller closes the listener.
func (l *listener) start() {
	var ctx context.Context
	ctx, l.cancel = context.WithCancel(context.Background())
	go l.run(ctx)
}

// woken returns the channel of wake-ups. Those that arrive before a receive are combined into one. A nil listener has none.
func (l *listener) woken() <-chan struct{} {
	if l == nil {
		return nil
	}
	return l.wakeUps
}

// mute stops or resumes listening, because each notification costs the server a process switch and a transaction. When the server
// listens again, the listener wakes the relay once.
func (l *listener) mute(muted bool) {
	if l != nil && l.muted.Swap(muted) != muted {
		nudge(l.changed)
	}
}

// Close ends the listener and waits for it.
func (l *listener) Close() {
	l.cancel()
	<-l.ended
}

// run listens on one connection after another.
func (l *listener) run(ctx context.Context) {
	defer close(l.ended)
	var lost outage.Log
	failures := 0
	for {
		connected := false
		began := time.Now()
		err := l.listen(ctx, func() {
			lost.Ended(l.logger, wakeUpsLost, nil)
			connected = true
			l.stats.connected.Add(1)
		})
		if connected {
			l.stats.connected.Add(-1)
		}
		if ctx.Err() != nil {
			return
		}
		if !l.databaseAway(ctx) { // the relay logs that itself
			lost.Failed(l.logger, wakeUpsLost, err, nil)
		}
		if time.Since(began) > l.config.MaxBackoff {
			failures = 0
		}
		if backoff.Sleep(ctx, backoff.Jittered(failures, l.config.MinBackoff, l.config.MaxBackoff)) != nil {
			return
		}
		failures++
	}
}

// databaseAway reports whether the relay's pool fails too.
func (l *listener) databaseAway(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, l.answerBound)
	defer cancel()
	return l.db != nil && postgres.Ping(ctx, l.db) != nil
}

// nudge sends a signal, unless a signal is waiting.
func nudge(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// listen connects, calls connected once the server has answered, and listens unless it is muted. It ends when the connection is lost
// or ctx ends.
func (l *listener) listen(ctx context.Context, connected func()) error {
	conn, err := l.connect(ctx)
	if err != nil {
		return err
	}
	ctx, fail := context.WithCancelCause(ctx)
	context.AfterFunc(ctx, func() { conn.Conn.Close() })
	answers, received := make(chan struct{}, 1), make(chan struct{})
	go func() {
		defer close(received)
		fail(l.receive(conn, answers))
	}()
	defer func() { fail(nil); <-received }()

	// A listening session counts as idle, so the server would end it after idle_session_timeout.
	listen := "listen " + postgres.Quote(wakeUpChannel(l.config.Schema)) + "; set idle_session_timeout = 0"
	if err := l.ask(ctx, conn, listen, answers); err != nil {
		return err
	}
	connected()
	for statement, listens := listen, true; ; {
		if statement == listen {
			nudge(l.wakeUps) // something may have been missed
		}
		switch muted := l.muted.Load(); {
		case muted && listens:
			statement, listens = "unlisten *", false
		case !muted && !listens:
			statement, listens = listen, true
		default:
			statement = ""
			select {
			case <-l.changed:
				continue
			case <-time.After(l.probeInterval):
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}
		if err := l.ask(ctx, conn, statement, answers); err != nil {
			return err
		}
	}
}

// receive passes on the server's notifications, and signals each answer, until the connection fails.
func (l *listener) receive(conn *pgconn.HijackedConn, answers chan<- struct{}) error {
	for {
		msg, err := conn.Frontend.Receive()
		if err != nil {
			return err
		}
		switch msg := msg.(type) {
		case *pgproto3.NotificationResponse:
			if msg.Payload == shardsFreed {
				nudge(l.freed)
				continue
			}
			l.stats.wakeUps.Add(1)
			nudge(l.wakeUps)
		case *pgproto3.ErrorResponse:
			return pgconn.ErrorResponseToPgError(msg)
		case *pgproto3.ReadyForQuery:
			nudge(answers)
		}
	}
}

func (l *listener) connect(ctx context.Context) (*pgconn.HijackedConn, error) {
	config, err := listenConfig(l.config.DirectURL)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, l.answerBound*time.Duration(1+len(config.Fallbacks))) // the first host may be silent
	defer cancel()
	if err := postgres.ReadLogin(l.config.ReadDirectLogin).Into(ctx, &config.User, &config.Password); err != nil {
		return nil, err
	}
	conn, err := pgconn.ConnectConfig(ctx, config)
	if connecting, ok := errors.AsType[*pgconn.ConnectError](err); ok {
		return nil, connecting.Unwrap() // without user and database
	}
	if err != nil {
		return nil, err
	}
	return conn.Hijack()
}

// ask sends a statement and waits for its answer. It does not use conn.Frontend, which belongs to receive.
func (l *listener) ask(ctx context.Context, conn *pgconn.HijackedConn, statement string, answers <-chan struct{}) error {
	query, err := (&pgproto3.Query{String: statement}).Encode(nil)
	if err != nil {
		return err
	}
	if _, err := conn.Conn.Write(query); err != nil { // it fits into the socket's buffer
		return err
	}
	select {
	case <-answers:
		return nil
	case <-time.After(l.answerBound):
		return fmt.Errorf("no answer in %s: %w", l.answerBound, os.ErrDeadlineExceeded)
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// listenConfig parses a DirectURL. The error does not repeat it: it may hold a password.
func listenConfig(url string) (*pgconn.Config, error) {
	config, err := postgres.ParsePGX(url)
	if err != nil {
		return nil, fmt.Errorf("DirectURL: %w", err)
	}
	if config.RuntimeParams["application_name"] == "" {
		config.RuntimeParams["application_name"] = "millrace wake-up"
	}
	return &config.Config, nil
}

// wakeUpChannel returns the channel on which migration 4 notifies. Schemas with very long, similar names may share a channel.
// That only causes needless wake-ups.
func wakeUpChannel(schema string) string {
	channel := "outbox_wake_up_" + schema
	return channel[:min(len(channel), maxChannel)]
}
