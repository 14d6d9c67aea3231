package middleware_test

import (
	"bytes"
	"database/sql"
	"errors"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

// proxy passes PostgreSQL connections on. Armed, it lets the next COMMIT through and cuts the connection without its answer.
type proxy struct {
	armed atomic.Bool
	cut   atomic.Int32

	mu      sync.Mutex
	away    bool
	clients []net.Conn
}

// leave cuts all current and future connections.
func (p *proxy) leave() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.away = true
	for _, client := range p.clients {
		client.Close()
	}
}

func (p *proxy) here(client net.Conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.clients = append(p.clients, client)
	return !p.away
}

func newProxy(t *testing.T, dsn string) (*proxy, string) {
	t.Helper()
	p := &proxy{}
	return p, testkit.Listen(t, dsn, p.serve)
}

func (p *proxy) serve(client net.Conn, address string) {
	defer client.Close()
	if !p.here(client) {
		return
	}
	server, err := net.Dial("tcp", address)
	if err != nil {
		return
	}
	defer server.Close()
	var silent atomic.Bool
	answers := make(chan struct{})
	go func() {
		defer close(answers)
		defer client.Close()
		buffer := make([]byte, 64<<10)
		for {
			n, err := server.Read(buffer)
			if err != nil || silent.Load() {
				return // the answer has been read, so the server has committed
			}
			if _, err := client.Write(buffer[:n]); err != nil {
				return
			}
		}
	}()
	buffer := make([]byte, 64<<10)
	for {
		n, err := client.Read(buffer)
		if err != nil {
			break
		}
		if bytes.Contains(bytes.ToLower(buffer[:n]), []byte("commit")) && p.armed.CompareAndSwap(true, false) {
			silent.Store(true)
			p.cut.Add(1)
		}
		if _, err := server.Write(buffer[:n]); err != nil && !errors.Is(err, io.EOF) {
			break
		}
	}
	server.Close()
	<-answers
}

func TestALostAnswerToCommitIsNeitherASecondEffectNorADeadLetter(t *testing.T) {
	t.Parallel()
	for _, driver := range drivers {
		t.Run(driver, func(t *testing.T) {
			r := newRig(t)
			p, dsn := newProxy(t, r.dsn)
			db := testkit.Open(t, driver, dsn)
			var calls atomicCounter
			var seen error
			watch := func(h message.HandlerFunc) message.HandlerFunc {
				return func(msg *message.Message) ([]*message.Message, error) {
					produced, err := h(msg)
					if err != nil {
						seen = err
					}
					return produced, err
				}
			}
			chain := r.chain()
			chain = append(chain[:len(chain)-1], watch, middleware.Dedup{DB: db}.Middleware)
			r.router(chain, map[string]message.NoPublishHandlerFunc{"projection": func(msg *message.Message) error {
				calls.add()
				p.armed.Store(true)
				return write(msg)
			}})
			r.deliver(event.New("order.paid", nil))

			require.EqualValues(t, 1, p.cut.Load())
			require.ErrorIs(t, seen, inbox.ErrOutcomeUnknown)
			require.Equal(t, 1, calls.get())
			require.Equal(testkit.Promise(t), 1, r.effects())
			require.Equal(t, 1, r.rows("done"))
			require.Empty(t, r.dead())
		})
	}
}

func TestAConnectionLostUnderTheHandlerIsAnOutage(t *testing.T) {
	t.Parallel()
	type lose func(t *testing.T, r *rig, p *proxy, tx *sql.Tx) error
	killed := func(t *testing.T, r *rig, _ *proxy, tx *sql.Tx) error {
		pid := testkit.Scan[int](t, tx, "select pg_backend_pid()")
		testkit.Exec(t, r.db, "select pg_terminate_backend($1)", pid)
		_, err := tx.Exec("select 1")
		require.Error(t, err, "wrote over a dead connection")
		return err
	}
	for name, c := range map[string]struct {
		lose   lose
		outage []string // for which drivers
	}{
		"the server says so": {killed, []string{"pgx"}}, // lib/pq does not pass it on: an attempt is spent
		"the server is away, whatever the handler says": {func(t *testing.T, _ *rig, p *proxy, tx *sql.Tx) error {
			p.leave()
			_, err := tx.Exec("select 1")
			require.Error(t, err, "wrote over a dead connection")
			return errFailed
		}, drivers},
		"the server is there, and the handler speaks of something else": {func(t *testing.T, r *rig, p *proxy, tx *sql.Tx) error {
			require.Error(t, killed(t, r, p, tx))
			return errFailed
		}, nil},
	} {
		for _, driver := range drivers {
			t.Run(name+"/"+driver, func(t *testing.T) {
				r := newRig(t)
				p, dsn := newProxy(t, r.dsn)
				handle := middleware.Dedup{DB: testkit.Open(t, driver, dsn), Consumer: "projection"}.Middleware(
					func(msg *message.Message) ([]*message.Message, error) {
						tx, _ := event.TxFromContext(msg.Context())
						return nil, c.lose(t, r, p, tx)
					})
				_, err := handle(event.New("order.paid", nil))
				require.Equal(t, slices.Contains(c.outage, driver), inbox.IsInfrastructure(err), "%v", err)
				require.Zero(t, r.count("select count(*) from millrace.inbox"))
			})
		}
	}
}

func TestAFrozenProcessDoesNotHoldAnEventForEver(t *testing.T) {
	t.Parallel()
	for _, driver := range drivers {
		t.Run(driver, func(t *testing.T) {
			r := newRig(t)
			frozen, thaw := make(chan struct{}), make(chan struct{})
			zombie := middleware.Dedup{
				DB: testkit.Open(t, driver, r.dsn), Consumer: "projection", IdleTimeout: 300 * time.Millisecond,
			}.Middleware(func(msg *message.Message) ([]*message.Message, error) {
				if err := write(msg); err != nil {
					return nil, err
				}
				close(frozen)
				<-thaw
				return nil, nil
			})
			msg := event.New("order.paid", []byte("{}"))
			zombieErr := make(chan error, 1)
			go func() { _, err := zombie(msg.Copy()); zombieErr <- err }()
			<-frozen

			_, err := middleware.Dedup{DB: testkit.Open(t, driver, r.dsn), Consumer: "projection"}.Middleware(
				func(msg *message.Message) ([]*message.Message, error) { return nil, write(msg) })(msg.Copy())
			require.NoError(t, err, "the new owner got the event when the server cut the frozen one off")
			close(thaw)
			require.True(t, inbox.IsInfrastructure(<-zombieErr))
			require.Equal(testkit.Promise(t), 1, r.effects())

			_, err = middleware.Dedup{DB: r.db, Consumer: "projection"}.Middleware(nil)(msg.Copy())
			require.NoError(t, err, "thawed, it finds the event done")
		})
	}
}

func TestTheWaitForAnotherTransactionIsBounded(t *testing.T) {
	t.Parallel()
	for _, driver := range drivers {
		t.Run(driver, func(t *testing.T) {
			r := newRig(t)
			holder := testkit.Begin(t, r.db)
			testkit.Exec(t, holder, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash)
				values ('projection', 'e-1', 'done', 'orders', '')`)

			handle := middleware.DeadLetter{DB: r.db, Consumer: "projection"}.Middleware(
				middleware.Retry{MaxRetries: 1, InitialInterval: time.Millisecond}.Middleware(
					middleware.Timeout(patience)(middleware.Dedup{
						DB: testkit.Open(t, driver, r.dsn), Consumer: "projection", LockTimeout: 50 * time.Millisecond,
					}.Middleware(nil))))
			_, err := handle(event.New("order.paid", nil, event.WithID("e-1")))
			require.True(t, inbox.IsInfrastructure(err), "%v", err)
		})
	}
}
