package pipeline_test

import (
	"context"
	"database/sql"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/pipeline"
)

// earlyService is a service with the least privileges, which starts before its database is prepared. Its handler fails once.
type earlyService struct {
	*pipeline.Pipeline
	t         *testing.T
	owner     *sql.DB
	role      string
	log       *watermill.CaptureLoggerAdapter
	endpoints http.Handler
}

func newEarlyService(t *testing.T) *earlyService {
	t.Helper()
	owner, dsn := testkit.MigratedDatabase(t)
	db := testkit.Open(t, "pgx", testkit.As(t, dsn, migrations.Writer, migrations.Relay, migrations.Consumer))
	s := &earlyService{t: t, owner: owner, role: testkit.Scan[string](t, db, "select current_user"), log: watermill.NewCaptureLogger()}
	var err error
	s.Pipeline, err = pipeline.New(db, pipeline.Config{
		Broker: pipeline.Postgres, ReplayInterval: 20 * time.Millisecond,
		Retry: middleware.Retry{MaxRetries: middleware.NoRetries}, Park: middleware.Park{MaxRounds: 5, MinDelay: time.Millisecond},
	}, s.log)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	var failed atomic.Bool
	require.NoError(t, s.Handle("books", "orders", func(*message.Message) error {
		if !failed.Swap(true) {
			return errors.New("fails once")
		}
		return nil
	}))
	s.endpoints, err = s.Endpoints(nil)
	require.NoError(t, err)
	return s
}

func (s *earlyService) readyz() *httptest.ResponseRecorder {
	answer := httptest.NewRecorder()
	s.endpoints.ServeHTTP(answer, httptest.NewRequestWithContext(s.t.Context(), http.MethodGet, "/readyz", nil))
	return answer
}

func (s *earlyService) hasLogged(step string) bool {
	for _, line := range s.log.Captured()[watermill.ErrorLogLevel] {
		if strings.Contains(line.Msg, "not ready") && strings.Contains(line.Err.Error(), step) {
			return true
		}
	}
	return false
}

func (s *earlyService) requireNotReady(step string) {
	s.t.Helper()
	require.True(s.t, s.hasLogged(step), "the log needs no probe")
	answer := s.readyz()
	require.Equal(s.t, http.StatusServiceUnavailable, answer.Code)
	require.Contains(s.t, answer.Body.String(), step)
	require.ErrorContains(s.t, s.Health(s.t.Context()), step)
}

func (s *earlyService) requireWorks(ended chan error) {
	s.t.Helper()
	require.NoError(s.t, s.JoinTx(s.t.Context(), func(ctx context.Context, _ *sql.Tx) error {
		msg := message.NewMessageWithContext(ctx, "placed", nil)
		msg.Metadata[event.IDKey] = msg.UUID
		return s.Outbox().Publish("orders", msg)
	}))
	require.Eventually(s.t, func() bool {
		return testkit.Scan[bool](s.t, s.owner, "select exists (select from millrace.inbox where state = 'done')") &&
			s.readyz().Code == http.StatusOK && s.Health(s.t.Context()) == nil
	}, patience, 20*time.Millisecond)
	require.Empty(s.t, ended)
}

func TestAServiceOnOlderTablesIsNotReadyUntilTheyAreMigrated(t *testing.T) {
	t.Parallel()
	s := newEarlyService(t)
	for testkit.Scan[int](t, s.owner, "select max(version_id) from millrace.schema_version") > 42 {
		require.NoError(t, migrations.Down(t.Context(), s.owner, migrations.Config{}))
	}
	ended := started(t.Context(), t, s.Pipeline)
	s.requireNotReady("millrace migrate up")
	require.NoError(t, migrations.Up(t.Context(), s.owner, migrations.Config{}))
	s.requireWorks(ended)
}

func TestAConsumerWithoutARightIsNotReadyUntilItIsGranted(t *testing.T) {
	t.Parallel()
	s := newEarlyService(t)
	testkit.Exec(t, s.owner, "revoke update (claimed_by) on millrace.inbox from "+s.role)
	ended := started(t.Context(), t, s.Pipeline)
	s.requireNotReady("claimed_by")
	testkit.Exec(t, s.owner, "grant update (claimed_by) on millrace.inbox to "+s.role)
	s.requireWorks(ended)
}
