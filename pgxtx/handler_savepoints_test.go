package pgxtx_test

import (
	"context"
	"database/sql"
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pgxtx"
)

// savepointTexts is a tracer that collects the different statements about savepoints.
type savepointTexts struct {
	mu   sync.Mutex
	seen map[string]bool
}

func (s *savepointTexts) TraceQueryStart(ctx context.Context, _ *pgx.Conn, query pgx.TraceQueryStartData) context.Context {
	s.mu.Lock()
	defer s.mu.Unlock()
	if strings.Contains(query.SQL, "savepoint") {
		s.seen[query.SQL] = true
	}
	return ctx
}

func (*savepointTexts) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func (s *savepointTexts) all() map[string]bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.seen)
}

// overlap opens two savepoints through separate calls of FromContext, and rolls back the outer one. Equal names would undo only the
// inner one.
func overlap(ctx context.Context, t *testing.T) {
	t.Helper()
	var savepoints []pgx.Tx
	for range 2 {
		tx, err := pgxtx.FromContext(ctx)
		require.NoError(t, err)
		savepoint, err := tx.Begin(ctx)
		require.NoError(t, err)
		require.NoError(t, add("undone")(ctx, savepoint))
		savepoints = append(savepoints, savepoint)
	}
	require.NoError(t, savepoints[0].Rollback(ctx))
}

func TestSavepointsRepeatTheirNamesInEachEventAndRequest(t *testing.T) {
	t.Parallel()
	s, texts := newShop(t), &savepointTexts{seen: map[string]bool{}}
	config, err := pgxpool.ParseConfig(s.dsn)
	require.NoError(t, err)
	config.ConnConfig.Tracer = texts
	s.open(config)
	work := func(ctx context.Context, _ *sql.Tx) error {
		overlap(ctx, t)
		return nil
	}
	var first map[string]bool
	for n := range 3 {
		_, err := s.store.Once(t.Context(), delivered(fmt.Sprint(n)), inbox.Limits{}, work)
		require.NoError(t, err)
		require.NoError(t, outbox.JoinTx(t.Context(), s.db, work))
		if n == 0 {
			first = texts.all()
		}
	}
	require.NotEmpty(t, first)
	require.Equal(t, first, texts.all())
	require.Empty(t, s.entries())
}
