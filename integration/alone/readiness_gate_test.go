//go:build gate

package alone_test

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestAReplicaWhosePoolIsBrieflyFullStaysReady(t *testing.T) {
	t.Parallel()
	_, dsn := newDatabase(t)
	p := open(t, dsn+"&pool_max_conns=4", onPostgres)
	endpoints, err := p.Endpoints(nil)
	require.NoError(t, err)
	testkit.Run(t, p)
	require.Eventually(t, func() bool { return p.Health(t.Context()) == nil }, time.Minute, 20*time.Millisecond)
	for range 4 {
		testkit.Begin(t, p.DB())
	}
	answer := httptest.NewRecorder()
	endpoints.ServeHTTP(answer, httptest.NewRequest(http.MethodGet, "/readyz", nil))
	require.Equal(t, http.StatusOK, answer.Code)
	require.Contains(t, answer.Body.String(), "the pool is full")
	require.NoError(t, p.Health(t.Context()))
}
