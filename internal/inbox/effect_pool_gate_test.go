//go:build gate

package inbox_test

import (
	"context"
	"database/sql"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
)

func TestOnlyAnEffectThatWaitedForThePoolIsExcused(t *testing.T) {
	t.Parallel()
	_, dsn := testkit.MigratedDatabase(t)
	webhook := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }))
	t.Cleanup(webhook.Close)
	type span struct{}
	for name, c := range map[string]struct {
		waited bool
		effect func(context.Context, *sql.DB) error
	}{
		"a webhook": {false, func(ctx context.Context, _ *sql.DB) error {
			request := httptest.NewRequestWithContext(ctx, http.MethodGet, webhook.URL, http.NoBody)
			request.RequestURI = ""
			response, err := webhook.Client().Do(request)
			if err != nil {
				return err
			}
			return response.Body.Close()
		}},
		"a channel":                      {false, func(ctx context.Context, _ *sql.DB) error { <-ctx.Done(); return ctx.Err() }},
		"a client with its own errors":   {false, func(ctx context.Context, _ *sql.DB) error { <-ctx.Done(); return errors.New("too slow") }},
		"the pool when the time is over": {false, func(ctx context.Context, db *sql.DB) error { <-ctx.Done(); return db.PingContext(ctx) }},
		"the pool within an HTTP client": {true, func(ctx context.Context, db *sql.DB) error {
			return &url.Error{Op: "Get", Err: db.PingContext(context.WithValue(ctx, span{}, 1))}
		}},
		"the pool in a group": {true, func(ctx context.Context, db *sql.DB) error {
			group, ctx := errgroup.WithContext(ctx)
			group.Go(func() error { return db.PingContext(ctx) })
			return group.Wait()
		}},
		"a second transaction": {true, func(ctx context.Context, db *sql.DB) error {
			return outbox.IndependentTx(ctx, db, func(context.Context, *sql.Tx) error { return nil })
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := testkit.Open(t, "postgres", dsn)
			db.SetMaxOpenConns(3)
			for range 2 {
				held, err := db.Conn(t.Context())
				require.NoError(t, err)
				defer held.Close()
			}
			store, err := inbox.NewStore(db, inbox.Config{})
			require.NoError(t, err)
			const limit = 250 * time.Millisecond
			_, err = store.Once(t.Context(), paid(name), inbox.Limits{HandlerTimeout: limit}, func(ctx context.Context, _ *sql.Tx) error {
				request, cancel := context.WithTimeout(t.Context(), limit)
				defer cancel()
				var application errgroup.Group
				application.Go(func() error { return db.PingContext(request) })
				err := c.effect(ctx, db)
				require.ErrorIs(t, application.Wait(), context.DeadlineExceeded)
				return err
			})
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.Equal(t, c.waited, strings.Contains(err.Error(), "SetMaxOpenConns"), err)
			require.Equal(t, c.waited, inbox.IsInfrastructure(err))
		})
	}
}
