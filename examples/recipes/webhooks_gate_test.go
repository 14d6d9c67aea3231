//go:build gate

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

// dropped is the status of an endpoint that closes the connection.
const dropped = -1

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
	w.Header().Set("Location", "/maintenance")
	if e.status[r.URL.Path] == dropped {
		panic(http.ErrAbortHandler)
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
		queueThree(t, kit, customer, server.URL+"/"+customer)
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

func TestAShortFaultOfAnEndpointLosesNoWebhook(t *testing.T) {
	t.Parallel()
	faults := map[string]int{"/missing": 404, "/bad": 400, "/redirected": 302, "/dropping": dropped}
	customers := &endpoints{status: map[string]int{"/maintenance": 200}, accepted: map[string]string{}}
	maps.Copy(customers.status, faults)
	server := httptest.NewServer(customers)
	defer server.Close()
	kit := millracetest.New(t, millracetest.Config{Setup: recipes.WebhookTables})
	require.NoError(t, recipes.RegisterWebhooks(kit, server.Client(), kit.Now))
	for path := range faults {
		queueThree(t, kit, path, server.URL+path)
	}
	kit.Advance(10 * time.Second)
	for path := range faults {
		require.Empty(t, customers.repair(path)[path])
	}
	kit.Advance(time.Hour)
	for path := range faults {
		require.Equal(t, "123", customers.repair(path)[path], path)
	}
}

func TestTwoFailuresFarApartDoNotGiveUpAnEndpoint(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(&endpoints{status: map[string]int{"/quiet": http.StatusBadRequest}})
	defer server.Close()
	kit := millracetest.New(t, millracetest.Config{Setup: recipes.WebhookTables})
	require.NoError(t, recipes.RegisterWebhooks(kit, server.Client(), kit.Now))
	queueThree(t, kit, "quiet", server.URL+"/quiet")
	earlier := kit.Now().Add(-13 * time.Hour)
	_, err := kit.DB().Exec("update endpoint set failing_since = $1, failed_at = $1", earlier)
	require.NoError(t, err)
	kit.Drain()
	var givenUp bool
	var since time.Time
	require.NoError(t, kit.DB().QueryRow("select given_up, failing_since from endpoint").Scan(&givenUp, &since))
	require.False(t, givenUp)
	require.WithinDuration(t, kit.Now(), since, time.Hour)
}

// queueThree adds an endpoint, and webhooks with the bodies 1, 2 and 3.
func queueThree(t *testing.T, kit *millracetest.Kit, customer, url string) {
	t.Helper()
	require.NoError(t, outbox.JoinTx(t.Context(), kit.DB(), func(ctx context.Context, tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, "insert into endpoint values ($1, $2)", customer, url)
		for n := 1; n <= 3 && err == nil; n++ {
			err = recipes.QueueWebhook(ctx, kit.Outbox(), recipes.Webhook{Customer: customer, Body: fmt.Append(nil, n)})
		}
		return err
	}))
}
