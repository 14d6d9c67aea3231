//go:build gate

package pipeline_test

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"net"
	"net/url"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

var (
	errSealed = errors.New("the vault is sealed")
	counted   = handlers.Event[int]{Topic: "counted", Type: "counted"}
)

// vault has the only copy of a role's password.
type vault struct {
	admin    *sql.DB
	role     string
	address  string // with a wrong password
	password atomic.Pointer[string]
}

func newVault(t *testing.T) *vault {
	t.Helper()
	admin, dsn := testkit.MigratedDatabase(t)
	v := &vault{admin: admin, role: testkit.Role(t, dsn)}
	v.address = testkit.Login(t, dsn, v.role, "example-wrong")
	testkit.Exec(t, admin, "alter role "+v.role+" superuser; create table effect (n int)")
	v.rotate(t)
	return v
}

func (v *vault) rotate(t *testing.T) {
	t.Helper()
	password := "example-" + rand.Text()
	testkit.Exec(t, v.admin, "alter role "+v.role+" password '"+password+"'")
	v.password.Store(&password)
}

func (v *vault) login(_ context.Context, config *pgx.ConnConfig) error {
	config.Password = *v.password.Load()
	return nil
}

// serve runs a replica on PostgreSQL alone, whose leases outlast the test.
func (v *vault) serve(t *testing.T, address string, config pipeline.Config) (*pipeline.Pipeline, *testkit.Log) {
	t.Helper()
	log := &testkit.Log{}
	config.Broker, config.Subscriber.SessionTimeout, config.Forwarder.Outbox.Lease = pipeline.Postgres, time.Hour, time.Hour
	config.CloseTimeout = time.Second
	p, err := pipeline.Open(t.Context(), address, config, log)
	require.NoError(t, err)
	require.NoError(t, p.Consume("counter", handlers.ConsumerConfig{}, counted.On(func(ctx context.Context, tx *sql.Tx, n int) error {
		_, err := tx.ExecContext(ctx, "insert into effect values ($1)", n)
		return err
	})))
	ended := started(context.Background(), t, p)
	t.Cleanup(func() { assert.NoError(t, errors.Join(p.Close(), <-ended)) })
	return p, log
}

// publish writes an event without the pipeline's pool.
func (v *vault) publish(t *testing.T) {
	t.Helper()
	testkit.Exec(t, v.admin, `insert into millrace.outbox (event_id, topic, event_type, partition_key, payload) values ($1, 'counted', 'counted', $1, '1')`, rand.Text())
}

func (v *vault) awaitEffects(t *testing.T) {
	t.Helper()
	testkit.AwaitQuery(t, v.admin, 0, 2*patience, 20*time.Millisecond, "select (select count(*) from millrace.outbox) - (select count(*) from effect)")
}

func (v *vault) awaitListeners(t *testing.T, n int) {
	t.Helper()
	testkit.AwaitQuery(t, v.admin, n, 2*patience, 20*time.Millisecond,
		"select count(*) from pg_stat_activity where usename = $1 and application_name = 'millrace wake-up' and query like '%listen %'", v.role)
}

// readerTracer notes a statement on the relay's reading connection.
type readerTracer struct{ seen atomic.Bool }

func (r *readerTracer) TraceQueryStart(ctx context.Context, conn *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	if conn.Config().RuntimeParams["plan_cache_mode"] != "" {
		r.seen.Store(true)
	}
	return ctx
}

func (*readerTracer) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func TestEveryConnectionOfOpenPassesBeforeConnect(t *testing.T) {
	t.Parallel()
	v := newVault(t)
	server, err := url.Parse(v.address)
	require.NoError(t, err)
	bypass, address := testkit.NewProxy(t, v.address)
	var reader readerTracer
	p, log := v.serve(t, address, pipeline.Config{BeforeConnect: func(ctx context.Context, config *pgx.ConnConfig) error {
		dial := config.DialFunc
		config.DialFunc = func(ctx context.Context, network, _ string) (net.Conn, error) { return dial(ctx, network, server.Host) }
		config.Tracer = &reader
		return v.login(ctx, config)
	}})
	v.awaitListeners(t, 2)
	require.Eventually(t, func() bool {
		v.publish(t)
		return p.RelayStats().WakeUps > 0 && reader.seen.Load()
	}, patience, 100*time.Millisecond)
	v.awaitEffects(t)
	require.Zero(t, bypass.Connects(), "a connection has used the URL as it is")
	require.Empty(t, log.Errors(""))
}

func TestAReplicaTakesOverAfterThePasswordHasChanged(t *testing.T) {
	t.Parallel()
	v := newVault(t)
	var killed atomic.Bool
	proxy, address := testkit.NewProxy(t, v.address)
	v.serve(t, address, pipeline.Config{BeforeConnect: func(ctx context.Context, config *pgx.ConnConfig) error {
		if killed.Load() {
			return errSealed
		}
		return v.login(ctx, config)
	}})
	v.publish(t)
	v.awaitEffects(t)
	survivor, log := v.serve(t, v.address, pipeline.Config{BeforeConnect: v.login})
	v.awaitListeners(t, 4)
	testkit.AwaitQuery(t, v.admin, 4, patience, 20*time.Millisecond, "select count(*) from millrace.process_presence")

	v.rotate(t)
	survivor.Pool().Reset()
	killed.Store(true)
	defer killed.Store(false)
	proxy.Cut()
	v.publish(t)
	v.awaitEffects(t)
	require.NotEmpty(t, log.Lines("Another process was killed"))
}

func TestAServiceRecoversWithItsHookAndBlamesNoEvent(t *testing.T) {
	t.Parallel()
	v := newVault(t)
	var sealed atomic.Bool
	p, log := v.serve(t, v.address, pipeline.Config{
		BeforeConnect: func(ctx context.Context, config *pgx.ConnConfig) error {
			if sealed.Load() {
				return errSealed
			}
			return v.login(ctx, config)
		},
		OnDisposed: func(_ string, _ *message.Message, d inbox.Disposition) {
			assert.Fail(t, "an event has failed", "%v", d)
		},
	})
	v.awaitListeners(t, 2)
	sealed.Store(true)
	v.rotate(t)
	require.Eventually(t, func() bool {
		v.publish(t)
		testkit.Exec(t, v.admin, "select pg_terminate_backend(pid) from pg_stat_activity where usename = $1", v.role)
		return len(log.Errors("BeforeConnect failed: the vault is sealed")) > 0
	}, patience, 100*time.Millisecond)
	sealed.Store(false)
	v.awaitEffects(t)
	v.awaitListeners(t, 2)
	require.Eventually(t, func() bool { return len(log.Lines("BeforeConnect works again")) > 0 }, patience, 20*time.Millisecond)
	require.NoError(t, p.DB().PingContext(t.Context()))
}

func TestOpenNamesAHookThatFailsPanicsOrHangs(t *testing.T) {
	t.Parallel()
	dsn, never := testkit.DSN(t), make(chan struct{})
	t.Cleanup(func() { close(never) })
	for want, hook := range map[string]func(context.Context) error{
		"the vault is sealed":            func(context.Context) error { return errSealed },
		"BeforeConnect panicked: no key": func(context.Context) error { panic("no key") },
		"no answer within 10s":           func(context.Context) error { <-never; return nil },
		"no answer within":               func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() },
	} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			config := pipeline.Config{Broker: pipeline.Postgres, BeforeConnect: func(ctx context.Context, _ *pgx.ConnConfig) error { return hook(ctx) }}
			_, err := pipeline.Open(t.Context(), dsn, config, &testkit.Log{})
			require.ErrorContains(t, err, "pipeline: open: BeforeConnect failed: "+want)
			require.Equal(t, want == errSealed.Error(), errors.Is(err, errSealed))
		})
	}
}

func TestBehindAPoolerTheHookAlsoServesTheDirectURL(t *testing.T) {
	t.Parallel()
	v := newVault(t)
	_, dsn := testkit.MigratedDatabase(t)
	server, err := url.Parse(v.address)
	require.NoError(t, err)
	pooled, err := url.Parse(testkit.PgBouncer(t, dsn))
	require.NoError(t, err)
	pooled.Path = server.Path
	for name, read := range map[string]func(context.Context) (string, string, error){
		"alone":                  nil,
		"before ReadDirectLogin": func(context.Context) (string, string, error) { return "", *v.password.Load(), nil },
	} {
		t.Run(name, func(t *testing.T) {
			v.awaitListeners(t, 0)
			config := pipeline.Config{BeforeConnect: func(ctx context.Context, config *pgx.ConnConfig) error {
				if config.User != v.role {
					return nil
				}
				if read != nil {
					config.Password = "example-replaced"
					return nil
				}
				return v.login(ctx, config)
			}}
			config.Forwarder.Outbox.DirectURL, config.Forwarder.Outbox.ReadDirectLogin = v.address, read
			_, log := v.serve(t, pooled.String(), config)
			v.awaitListeners(t, 2)
			require.Empty(t, log.Errors(""))
		})
	}
}

func TestNewRefusesBeforeConnect(t *testing.T) {
	t.Parallel()
	db := testkit.DB(t)
	_, err := pipeline.New(db, pipeline.Config{Broker: pipeline.Postgres, BeforeConnect: new(vault).login}, nil)
	require.ErrorContains(t, err, "BeforeConnect needs Open")
}
