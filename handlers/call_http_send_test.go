package handlers_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/consumer/external"
)

// scriptedProvider answers with the first part of the path, and redirects to the rest: /302/200 is a redirect to a success.
func scriptedProvider(t *testing.T) *httptest.Server {
	t.Helper()
	var droppedOnce atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		step, rest, _ := strings.Cut(r.URL.Path[1:], "/")
		if step == "drop-once" && droppedOnce.Swap(true) {
			step = rest[:3]
		}
		status, err := strconv.Atoi(step)
		if err != nil {
			panic(http.ErrAbortHandler)
		}
		w.Header().Set("Location", "/"+rest+"?"+r.URL.RawQuery)
		w.WriteHeader(status)
		if status == http.StatusPaymentRequired {
			_, _ = io.WriteString(w, strings.Repeat("declined", 100_000)) // the client stops reading
		}
	}))
	t.Cleanup(server.Close)
	return server
}

func secretRequest(ctx context.Context, t *testing.T, method, url string) *http.Request {
	t.Helper()
	request, err := http.NewRequestWithContext(ctx, method, url+"/secret?token=secret", strings.NewReader("{}"))
	require.NoError(t, err)
	request.Header.Set("Idempotency-Key", "key")
	return request
}

func marksOf(err error) string {
	if err == nil {
		return "done"
	}
	return map[bool]string{true: "permanent", false: "again"}[event.IsPermanent(err)] +
		map[bool]string{true: ", refused"}[errors.As(err, new(*external.Refusal))]
}

func marksOfSending(t *testing.T, client *http.Client, method, url string) string {
	t.Helper()
	response, err := handlers.SendHTTP(client, secretRequest(t.Context(), t, method, url))
	if err == nil {
		response.Body.Close()
	}
	assert.NotContains(t, fmt.Sprint(err), "secret")
	return marksOf(err)
}

type transportFunc func(*http.Request) (*http.Response, error)

func (f transportFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// around returns a client whose transport is send. Libraries that retry pass the Do of a second client.
func around(send transportFunc) *http.Client { return &http.Client{Transport: send} }

func TestARedirectHidesNoOutcome(t *testing.T) {
	server := scriptedProvider(t)
	for script, want := range map[string]string{
		"POST /200": "done", "POST /404": "permanent, refused", "POST /503": "again",
		"POST /301/200": "permanent", "PUT /302/404": "permanent", "POST /302/503": "permanent",
		"POST /307/302/200": "permanent", "POST /302/303/200": "permanent",
		"POST /303/200": "done", "POST /303/302/200": "done", "POST /303/404": "permanent", "POST /303/307/429": "permanent",
		"POST /308/200": "done", "POST /307/429": "again, refused", "GET /301/200": "done", " /302/200": "done", "GET /302/503": "again",
	} {
		method, path, _ := strings.Cut(script, " ")
		assert.Equal(t, want, marksOfSending(t, server.Client(), method, server.URL+path), script)
		assert.Equal(t, want, marksOfSending(t, around(server.Client().Do), method, server.URL+path), "inside the transport: "+script)
		response, err := server.Client().Do(secretRequest(t.Context(), t, method, server.URL+path))
		require.NoError(t, err)
		response.Body.Close()
		assert.Equal(t, want, marksOf(handlers.HTTPError(response)), script)
	}
}

func TestSendHTTPObeysTheClientsRuleForRedirects(t *testing.T) {
	server := scriptedProvider(t)
	client := server.Client()
	client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	assert.Equal(t, "permanent", marksOfSending(t, client, http.MethodPost, server.URL+"/308/200"))
	client.CheckRedirect = func(next *http.Request, _ []*http.Request) error { return fmt.Errorf("%s is not allowed", next.URL) }
	assert.Equal(t, "again", marksOfSending(t, client, http.MethodPost, server.URL+"/308/200"))
}

func giveUp(r *http.Request) (*http.Response, error) {
	return nil, fmt.Errorf("giving up on %s", r.URL)
}

func TestOnlyARequestThatWasNeverWrittenIsRefusedByTheNetwork(t *testing.T) {
	server := scriptedProvider(t)
	post := func(path string) string { return marksOfSending(t, server.Client(), http.MethodPost, server.URL+path) }
	assert.Equal(t, "again", post("/drop"))
	assert.Equal(t, "permanent", post("/303/drop"))
	assert.Equal(t, "again", post("/302/%25zz"), "the Location cannot be parsed")
	assert.Equal(t, "done", post("/200"))
	assert.Equal(t, "again", post("/drop-once/429"), "net/http has repeated the request, and only that duplicate was refused")
	assert.Equal(t, "again", marksOfSending(t, around(giveUp), http.MethodPost, server.URL))

	ended, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := handlers.SendHTTP(nil, secretRequest(ended, t, http.MethodPost, server.URL)) //nolint:bodyclose // there is no response
	require.ErrorIs(t, err, context.Canceled)
	assert.Equal(t, "again, refused", marksOf(err))

	server.Close()
	assert.Equal(t, "again, refused", post("/200"))
}

func TestSendHTTPReturnsTheAnswerOfARefusal(t *testing.T) {
	server := scriptedProvider(t)
	response, err := handlers.SendHTTP(server.Client(), secretRequest(t.Context(), t, http.MethodPost, server.URL+"/402"))
	require.EqualError(t, err, "POST "+server.Listener.Addr().String()+": HTTP 402")
	defer response.Body.Close()
	assert.Equal(t, "again, refused", marksOf(errors.Unwrap(err)))
	body, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	assert.Equal(t, strings.Repeat("declined", 8<<10), string(body))
}

func TestErrorsOfSendHTTPAreWholeAndHaveNoSecret(t *testing.T) {
	server := scriptedProvider(t)
	host := server.Listener.Addr().String()
	failure := func(client *http.Client, url string) string {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url, http.NoBody)
		require.NoError(t, err)
		_, err = handlers.SendHTTP(client, request) //nolint:bodyclose // there is no response
		require.Error(t, err)
		return err.Error()
	}
	for _, rest := range []string{"/drop", "/302/drop/secret?secret", "/302/%25zz/secret?secret", `/drop?q={"a":"secret"}`} {
		for _, user := range []string{"secret@", "secret:x@", "secret-4711:@", "x:secret@"} {
			text := failure(around(server.Client().Do), "http://"+user+host+rest)
			assert.NotContains(t, text, "secret")
			assert.Contains(t, text, `"http://`+host+`": `)
		}
	}

	const cause = "giving up after 1 attempt: dial tcp 127.0.0.1:1: i/o timeout"
	givesUp := around(func(r *http.Request) (*http.Response, error) {
		return nil, fmt.Errorf("%s: %s", r.URL.Redacted(), cause)
	})
	for _, url := range []string{host + "/?1", host + "/o", host + "?timeout", "tcp@" + host + "/a", "1:1@" + host + "/a?b=cd ef"} {
		assert.Equal(t, "POST "+host+": http://"+host+": "+cause, failure(givesUp, "http://"+url))
	}

	namesParts := around(func(r *http.Request) (*http.Response, error) {
		return nil, fmt.Errorf("%s may not call %s with %s", r.URL.User.Username(), r.URL.Path, r.URL.RawQuery)
	})
	assert.Equal(t, "POST "+host+": ... may not call /... with ...", failure(namesParts, "http://key-4711:x@"+host+"/hooks/4711?token=4711"))
}
