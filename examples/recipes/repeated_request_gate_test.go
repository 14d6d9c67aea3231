//go:build gate

package recipes_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/examples/recipes"
	"github.com/millrace-go/millrace/millracetest"
)

func TestRepeatedRequestPlacesOneOrder(t *testing.T) {
	t.Parallel()
	kit := millracetest.New(t, millracetest.Config{Setup: recipes.OrderTables})
	mux := http.NewServeMux()
	mux.Handle("POST /customers/{customer}/orders", recipes.PlaceOrder(kit.DB(), kit.Outbox()))
	post := func(customer, key, body string) *httptest.ResponseRecorder {
		request := httptest.NewRequest(http.MethodPost, "/customers/"+customer+"/orders", strings.NewReader(body))
		request.Header.Set("Idempotency-Key", key)
		answer := httptest.NewRecorder()
		mux.ServeHTTP(answer, request)
		return answer
	}

	answers := make([]*httptest.ResponseRecorder, 8)
	var clients sync.WaitGroup
	for i := range answers {
		clients.Go(func() { answers[i] = post("ann", "k1", `{"Cents": 500}`) })
	}
	clients.Wait()
	var id string
	require.NoError(t, kit.DB().QueryRow("select id from orders").Scan(&id))
	for _, answer := range answers {
		require.Equal(t, http.StatusCreated, answer.Code)
		require.Equal(t, "/orders/"+id, answer.Header().Get("Location"))
	}
	require.Equal(t, http.StatusUnprocessableEntity, post("ann", "k1", `{"Cents": 900}`).Code)
	require.Equal(t, http.StatusBadRequest, post("ann", "", `{"Cents": 500}`).Code)
	require.Len(t, kit.Events("orders"), 1)

	require.Equal(t, http.StatusCreated, post("bob", "k1", `{"Cents": 500}`).Code)
	require.Len(t, kit.Events("orders"), 2, "customers do not share keys")
}
