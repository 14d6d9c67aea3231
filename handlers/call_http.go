package handlers

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/millrace-go/millrace/event"
)

// HTTPError returns the error that a call should return for a response, or nil for a status of 2xx. It neither reads nor closes the
// body. First handle each status that is an answer for your business, such as 402 for a declined card, and return that as a result.
// If you send the request yourself, prefer [SendHTTP], which also classifies network errors.
//
// docs/reference/calls.md#http-statuses says which statuses are tried again, and which are Refused. The header Retry-After sets
// the wait, in seconds or as a date. Wrong credentials are tried again because they fail all events alike. A 409 often means that an
// earlier try with the same key is still running.
//
// After a redirect with 301, 302 or 303, net/http sends a GET. The status of this GET does not say whether your original request took
// effect. So HTTPError returns an error that is permanent and not Refused. It detects the redirect through response.Request.
//
// To retry a status that HTTPError treats as permanent, return errors.Unwrap(err). This removes only the mark of event.Permanent, which
// is the outermost wrapper.
func HTTPError(response *http.Response) error {
	answer := fmt.Errorf("HTTP %d", response.StatusCode)
	if err := redirectError(response.Request, succeeded(response), answer); err != nil || succeeded(response) {
		return err
	}
	return statusError(response, answer, false)
}

func succeeded(response *http.Response) bool {
	return response.StatusCode >= 200 && response.StatusCode < 300
}

// redirectError returns an error if the redirects that led to the last request hide the outcome of the first. end says how the last ended.
func redirectError(last *http.Request, succeeded bool, end error) (err error) {
	for r := last; r != nil && r.Response != nil; r = r.Response.Request { // backwards, so the first redirect has the last word
		switch status, before := r.Response.StatusCode, r.Response.Request; {
		case status == http.StatusSeeOther && !succeeded:
			err = fmt.Errorf("%w after a redirect with 303, so the request has probably taken effect: ask the provider", end)
		case status != http.StatusMovedPermanently && status != http.StatusFound:
		case before != nil && before.Method != "" && before.Method != r.Method:
			err = fmt.Errorf("%w after a redirect with %d turned the %s into a %s: check the URL, and ask the provider whether the request took effect",
				end, status, before.Method, r.Method)
		}
	}
	return event.Permanent(err)
}

// statusError marks err by a status outside 2xx. If the request was repeated, a refusal says nothing about the first one.
func statusError(response *http.Response, err error, repeated bool) error {
	status := response.StatusCode
	if status < 400 {
		return event.Permanent(err)
	}
	wait, asked := retryAfter(response.Header)
	if asked || status == http.StatusTooManyRequests {
		err = event.RetryAfter(err, wait)
	}
	if status >= 500 || status == http.StatusConflict {
		return err
	}
	if !repeated {
		err = Refused(err)
	}
	if asked || isTemporary(status) {
		return err
	}
	return event.Permanent(err)
}

// isTemporary reports whether a refusal with this status can end without a change of the request.
func isTemporary(status int) bool {
	switch status {
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusProxyAuthRequired, http.StatusRequestTimeout,
		http.StatusLocked, http.StatusTooEarly, http.StatusTooManyRequests:
		return true
	}
	return false
}

// retryAfter reads the header Retry-After. A date is compared with the provider's own clock, if the response has that.
func retryAfter(header http.Header) (wait time.Duration, asked bool) {
	value := strings.TrimSpace(header.Get("Retry-After"))
	if seconds, err := strconv.ParseFloat(value, 64); err == nil && seconds >= 0 {
		const year = 365 * 24 * 60 * 60 // keeps the product within a Duration
		return time.Duration(min(seconds, year) * float64(time.Second)), true
	}
	at, err := http.ParseTime(value)
	if err != nil {
		return 0, false
	}
	now, err := http.ParseTime(header.Get("Date"))
	if err != nil {
		now = time.Now()
	}
	return at.Sub(now), true
}
