package handlers

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
)

// maxErrorBody is how much SendHTTP keeps of a response outside 2xx.
const maxErrorBody = 64 << 10

// SendHTTP sends a call's request with client, and returns the error that the call should return. A nil client is http.DefaultClient.
// If the error is nil, the status is 2xx, and you must close the response's body.
//
// Any other status gives the error of [HTTPError] together with the response, so you can turn an answer such as 402 into a result.
// Its body then has at most 64 KiB, and needs no Close. The client's CheckRedirect decides which redirects are followed. If a
// redirect hides the outcome, as HTTPError describes, the response is nil.
//
// A network error is Refused only if the request was never written, as when the connection is refused. net/http repeats a request
// with the header Idempotency-Key if a reused connection drops. The first one may have taken effect, so no error is Refused then.
//
// Errors name the method and the host. They omit the URL's user, path and query, which can hold secrets.
func SendHTTP(client *http.Client, request *http.Request) (*http.Response, error) {
	watched := *cmp.Or(client, http.DefaultClient)
	x := &exchange{transport: cmp.Or(watched.Transport, http.DefaultTransport), last: request}
	watched.Transport = x
	ctx := httptrace.WithClientTrace(request.Context(), &httptrace.ClientTrace{
		GetConn: func(string) { x.traced.Store(true) },
		GotConn: func(httptrace.GotConnInfo) { x.connections.Add(1) },
	})
	response, err := watched.Do(request.WithContext(ctx)) //nolint:gosec // the caller chooses the URL and the client
	if err != nil {
		return nil, x.failure(request, err)
	}
	answer := fmt.Errorf("%s: HTTP %d", target(request), response.StatusCode)
	if err := redirectError(x.last, succeeded(response), answer); err != nil {
		response.Body.Close()
		return nil, err
	}
	if succeeded(response) {
		return response, nil
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, maxErrorBody))
	if err != nil {
		answer = fmt.Errorf("%w, with an incomplete body: %w", answer, x.hide(err))
	}
	response.Body = io.NopCloser(bytes.NewReader(body))
	return response, statusError(response, answer, x.connections.Load() > x.requests)
}

func target(request *http.Request) string {
	return cmp.Or(request.Method, http.MethodGet) + " " + cmp.Or(request.URL, &url.URL{}).Host
}

// exchange watches the requests that a client sends for one call of Do: the first, and one for each redirect.
type exchange struct {
	transport http.RoundTripper
	last      *http.Request
	requests  int32
	secrets   []string

	traced      atomic.Bool  // the transport reports its connections
	connections atomic.Int32 // one for each time that a request may have been written
}

func (x *exchange) RoundTrip(request *http.Request) (*http.Response, error) {
	x.last = request
	x.requests++
	u := request.URL
	x.secrets = append(x.secrets, u.User.String(), u.EscapedPath(), u.Path, u.RawQuery)
	response, err := x.transport.RoundTrip(request)
	if response != nil {
		location := response.Header.Get("Location")
		x.secrets = append(x.secrets, location, strconv.Quote(location))
		response.Request = cmp.Or(response.Request, request)
	}
	return response, err
}

// failure classifies an error of Do.
func (x *exchange) failure(request *http.Request, err error) error {
	if withURL, ok := errors.AsType[*url.Error](err); ok {
		err = withURL.Err
	}
	err = fmt.Errorf("%s: %w", target(request), x.hide(err))
	if redirected := redirectError(x.last, false, err); redirected != nil {
		return redirected
	}
	if _, standard := x.transport.(*http.Transport); (standard || x.traced.Load()) && x.connections.Load() == 0 {
		return Refused(err)
	}
	return err
}

// hide removes the secrets from an error's text. A transport, a CheckRedirect or a broken Location can put them there.
func (x *exchange) hide(err error) error {
	text := err.Error()
	slices.SortFunc(x.secrets, func(a, b string) int { return len(b) - len(a) }) // one may be a part of another
	for _, secret := range x.secrets {
		if strings.Trim(secret, `/"`) != "" {
			text = strings.ReplaceAll(text, secret, "...")
		}
	}
	return rewordedError{err, text}
}

type rewordedError struct {
	err  error
	text string
}

func (e rewordedError) Error() string { return e.text }
func (e rewordedError) Unwrap() error { return e.err }
