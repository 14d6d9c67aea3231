package recipes_test

import (
	"context"
	"database/sql"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/examples/recipes"
	"github.com/millrace-go/millrace/millracetest"
	"github.com/millrace-go/millrace/outbox"
)

// endpoints answers each path with its status, and keeps the bodies that it has accepted.
type endpoints struct {
	mu       sync.Mutex
	status   map[string]int
	accepted map[string]string
}

func (e *endpoints) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.status[r.URL.Path] == http.StatusOK {
		e.accepted[r.URL.Path] += string(body)
	}
	w.WriteHeader(e.status[r.URL.Path])
}

// repair lets a path accept from now on, and returns what was accepted before.
func (e *endpoints) repair(path string) map[string]string {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.status[path] = http.StatusOK
	return maps.Clone(e.accepted)
}

func TestAFailingEndpointDelaysOnlyItsCustomerAndIsGivenUp(t *testing.T) {
	t.Parallel()
	customers := &endpoints{status: map[string]int{"/well": 200, "/back": 503, "/down": 503, "/gone": 410}, accepted: map[string]string{}}
	server := httptest.NewServer(customers)
	defer server.Close()
	kit := millracetest.New(t, millracetest.Config{Setup: recipes.WebhookTables})
	require.NoError(t, recipes.RegisterWebhooks(kit, server.Client(), kit.Now))
	for _, customer := range []string{"down", "gone", "back", "well"} {
		require.NoError(t, outbox.JoinTx(t.Context(), kit.DB(), func(ctx context.Context, tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, "insert into endpoint values ($1, $2)", customer, server.URL+"/"+customer)
			for n := 1; n <= 3 && err == nil; n++ {
				err = recipes.QueueWebhook(ctx, kit.Outbox(), recipes.Webhook{Customer: customer, Body: fmt.Append(nil, n)})
			}
			return err
		}))
	}
	kit.Drain()
	require.Equal(t, map[string]string{"/well": "123"}, customers.repair("/back"))
	require.Len(t, kit.DeadLetters(), 3, "those of the endpoint that is gone")

	kit.Advance(14 * time.Hour)
	require.Equal(t, map[string]string{"/well": "123", "/back": "123"}, customers.repair("/back"))
	require.Len(t, kit.DeadLetters(), 6, "no webhook of the endpoint that is down gets a day of its own")
	var failing string
	require.NoError(t, kit.DB().QueryRow(`select string_agg(concat(customer, ' ', given_up), ', ' order by customer)
		from endpoint where failing_since is not null`).Scan(&failing))
	require.Equal(t, "down t, gone t", failing)
}

func TestTwoFailuresFarApartDoNotGiveUpAnEndpoint(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(&endpoints{status: map[string]int{"/quiet": http.StatusBadRequest}})
	defer server.Close()
	kit := millracetest.New(t, millracetest.Config{Setup: recipes.WebhookTables})
	require.NoError(t, recipes.RegisterWebhooks(kit, server.Client(), kit.Now))
	_, err := kit.DB().Exec("insert into endpoint values ('quiet', $1)", server.URL+"/quiet")
	require.NoError(t, err)
	for range 2 {
		require.NoError(t, outbox.JoinTx(t.Context(), kit.DB(), func(ctx context.Context, _ *sql.Tx) error {
			return recipes.QueueWebhook(ctx, kit.Outbox(), recipes.Webhook{Customer: "quiet", Body: []byte("1")})
		}))
		kit.Advance(13 * time.Hour)
	}
	require.Len(t, kit.DeadLetters(), 2)
	var givenUp bool
	require.NoError(t, kit.DB().QueryRow("select given_up from endpoint").Scan(&givenUp))
	require.False(t, givenUp)
}
