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
	"regexp"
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
// redirect hides the outcome, as HTTPError describes, the response is nil. That includes redirects that the client's Transport follows.
//
// A network error is marked as [Refused] only if the request was never written, as when the connection is refused. net/http repeats a
// request with the header Idempotency-Key if a reused connection drops. After such a repeat, no error is marked as Refused, because the
// first request may have taken effect.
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
	// A transport that has a client of its own follows redirects itself, and only response.Request shows those.
	if err := cmp.Or(redirectError(x.last, succeeded(response), answer), redirectError(response.Request, succeeded(response), answer)); err != nil {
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
	return response, statusError(response, answer, x.connections.Load() > max(x.requests, requestsUpTo(response.Request)))
}

// requestsUpTo counts last and the requests that were redirected to it.
func requestsUpTo(last *http.Request) int32 {
	if last == nil || last.Response == nil {
		return 1
	}
	return 1 + requestsUpTo(last.Response.Request)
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
	x.secrets = append(x.secrets, u.User.String(), u.User.Username(), u.RequestURI(), u.EscapedPath(), u.Path, u.RawQuery)
	response, err := x.transport.RoundTrip(request)
	if response != nil {
		x.secrets = append(x.secrets, response.Header.Get("Location"))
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

var (
	// absoluteURL matches a URL in a text, without punctuation after it. The groups are the scheme and the host.
	absoluteURL = regexp.MustCompile(`(?i)(https?://)(?:[^\s"/?#]*@)?([^\s"/?#]*)(?:[/?#](?:(?:\\.|[^\s"])*[^\s":,;)])?)?`)
	// relativeURL matches a Location as net/http quotes it.
	relativeURL = regexp.MustCompile(`"[/?](?:\\.|[^"])*"`)
	// ordinary matches a part of a URL that an error can also contain by chance, such as 1, /o or timeout.
	ordinary = regexp.MustCompile(`^(.{0,5}|[a-z]+)$`)
)

// hide removes the secrets from an error's text. A transport, a CheckRedirect or a broken Location can put them there. Each URL is
// cut down to its host, because a transport may have followed redirects that x has not seen.
func (x *exchange) hide(err error) error {
	text := err.Error()
	slices.SortFunc(x.secrets, func(a, b string) int { return len(b) - len(a) }) // one may be a part of another
	for _, secret := range x.secrets {
		if ordinary.MatchString(secret) {
			continue
		}
		mask := "..."
		if secret[0] == '/' {
			mask = "/..." // still ends the host
		}
		quoted := strconv.Quote(secret)
		text = strings.NewReplacer(secret, mask, quoted[1:len(quoted)-1], mask).Replace(text)
	}
	return rewordedError{err, relativeURL.ReplaceAllString(absoluteURL.ReplaceAllString(text, "$1$2"), `"..."`)}
}

type rewordedError struct {
	err  error
	text string
}

func (e rewordedError) Error() string { return e.text }
func (e rewordedError) Unwrap() error { return e.err }
