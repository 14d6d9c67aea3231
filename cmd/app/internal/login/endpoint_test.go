package login_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/cmd/app/internal/login"
	"github.com/millrace-go/millrace/config"
)

func TestBusyTokenEndpointIsAskedAgainAndNeverBlamesThePassword(t *testing.T) {
	for name, c := range map[string]struct {
		basic      bool   // the endpoint takes the secret only in the header; otherwise only in the form
		status     int    // of its first answers to the right style
		failures   int32  // their number
		retryAfter string // their header
		asked      int32  // requests in the right style
		reported   string
	}{
		"busy once":               {basic: true, status: 429, failures: 1, asked: 2},
		"busy for long":           {basic: true, status: 429, failures: 9, asked: 3, reported: "status 429"},
		"down":                    {basic: true, status: 503, failures: 9, asked: 3, reported: "status 503"},
		"busy, and takes a form":  {status: 429, failures: 9, asked: 3, reported: "status 429"},
		"takes a form":            {asked: 1},
		"asks for a longer pause": {basic: true, status: 503, failures: 1, retryAfter: "30", asked: 1, reported: "status 503"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var asked atomic.Int32
			endpoint := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if _, _, basic := r.BasicAuth(); basic != c.basic {
					w.WriteHeader(http.StatusUnauthorized)
				} else if asked.Add(1) <= c.failures {
					w.Header().Set("Retry-After", c.retryAfter)
					w.WriteHeader(c.status)
				} else {
					w.Header().Set("Content-Type", "application/json")
					_, _ = fmt.Fprint(w, `{"access_token":"a.b.c"}`)
				}
			}))
			defer endpoint.Close()
			settings := config.SASL{Mechanism: bearer, Username: "id", Password: "s3cret", TokenURL: endpoint.URL, Extensions: "pools=a, b"}
			_, first, err := login.New(settings, nil).Authenticate(t.Context(), "127.0.0.1:9098")
			require.Equal(t, c.asked, asked.Load())
			if c.reported == "" {
				require.NoError(t, err)
				require.Contains(t, string(first), "auth=Bearer a.b.c\x01pools=a, b\x01")
				return
			}
			var unusable *login.Error
			require.ErrorAs(t, err, &unusable)
			require.ErrorContains(t, err, c.reported)
			require.Empty(t, unusable.Remedy)
		})
	}
}
