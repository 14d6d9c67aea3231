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
//
//	status                             tried again  Refused
//	401, 403, 407, 408, 423, 425, 429  yes          yes
//	409, 5xx                           yes          no
//	any other 4xx                      no           yes
//	1xx, 3xx                           no           no
//
// The header Retry-After sets the wait, in seconds or as a date. With it, every 4xx is tried again. Wrong credentials are tried again
// because they fail all events alike. A 409 often means that an earlier try with the same key is still running.
func HTTPError(response *http.Response) error {
	status := response.StatusCode
	err := fmt.Errorf("HTTP %d", status)
	switch {
	case status >= 200 && status < 300:
		return nil
	case status < 400:
		return event.Permanent(err)
	}
	wait, asked := retryAfter(response.Header)
	if asked || status == http.StatusTooManyRequests {
		err = event.RetryAfter(err, wait)
	}
	switch {
	case status >= 500, status == http.StatusConflict:
		return err
	case asked, isTemporary(status):
		return Refused(err)
	}
	return Refused(event.Permanent(err))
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
