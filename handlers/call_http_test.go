package handlers_test

import (
	"errors"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/base/sentinel"
	"github.com/millrace-go/millrace/internal/consumer/external"
)

func TestHTTPErrorClassifiesAResponse(t *testing.T) {
	type class struct {
		permanent, refused bool
		wait               time.Duration
	}
	for _, c := range []struct {
		statuses   []int
		retryAfter string
		want       class
	}{
		{[]int{101, 302, 303}, "", class{permanent: true}},
		{[]int{400, 402, 404, 410, 413, 422}, "", class{permanent: true, refused: true}},
		{[]int{401, 403, 407, 408, 423, 425, 429}, "", class{refused: true}},
		{[]int{409, 500, 502, 503, 504}, "", class{}},
		{[]int{403, 413, 429}, " 120 ", class{refused: true, wait: 2 * time.Minute}},
		{[]int{409, 503}, "1.5", class{wait: 1500 * time.Millisecond}},
		{[]int{503}, "Mon, 02 Jan 2006 15:05:05 GMT", class{wait: time.Minute}},
		{[]int{503}, "Monday, 02-Jan-06 15:05:05 GMT", class{wait: time.Minute}},
		{[]int{429}, "Mon, 02 Jan 2006 15:00:00 GMT", class{refused: true}},
		{[]int{429}, "99999999999999999999999", class{refused: true, wait: 24 * time.Hour}},
		{[]int{429}, "NaN", class{refused: true}},
		{[]int{429}, "-5", class{refused: true}},
		{[]int{404}, "soon", class{permanent: true, refused: true}},
	} {
		for _, status := range c.statuses {
			header := http.Header{"Retry-After": {c.retryAfter}, "Date": {"Mon, 02 Jan 2006 15:04:05 GMT"}}
			err := handlers.HTTPError(&http.Response{StatusCode: status, Header: header})
			wait, _ := sentinel.WaitOf(err)
			assert.Equal(t, c.want, class{event.IsPermanent(err), errors.As(err, new(*external.Refusal)), wait}, "%d %q", status, c.retryAfter)
			require.ErrorContains(t, err, "HTTP ")
		}
	}
	require.NoError(t, handlers.HTTPError(&http.Response{StatusCode: http.StatusNoContent}))

	inAnHour := http.Header{"Retry-After": {time.Now().Add(time.Hour).UTC().Format(http.TimeFormat)}}
	wait, _ := sentinel.WaitOf(handlers.HTTPError(&http.Response{StatusCode: http.StatusServiceUnavailable, Header: inAnHour}))
	assert.InDelta(t, 60, wait.Minutes(), 5, "without a Date, the local clock counts")
}
