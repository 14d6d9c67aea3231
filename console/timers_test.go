package console_test

import (
	"html"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/console"
)

// setTimers sets 120 timers. Three have the same time, and every second one is refused.
const setTimers = `insert into millrace.outbox_timer (topic, event_type, key, event_id, due_at, aggregate_type, aggregate_id, tenant, payload, failures)
	select 'carts', 'timeout-' || n % 3, 'cart-' || n, 't-' || n || '.', timestamptz '2040-01-01Z' + n / 3 * interval '1 min', 'cart', 'c' || n, 'acme',
	       convert_to(format('{"cart":%s}', n), 'UTF8'), n % 2 from generate_series(1, 120) n`

func TestATimerIsFoundWithItsTime(t *testing.T) {
	t.Parallel()
	s := newSite(t, 3)
	s.exec(setTimers)
	const found = `(?s)1 matching timer.*key cart-90.*t-90\..*2040-01-01T00:30:00`
	for _, query := range []string{"q=cart-90", "q=c90", "q=cart/c90", "q=t-90.", "q=t-90&by=id", "key=cart-90", "q=cart-90&tenant=acme&type=timeout-0"} {
		require.Regexp(t, found, s.get("search?"+query), query)
	}
	require.Regexp(t, found, s.expect(http.StatusOK, "payloads", "contains="+url.QueryEscape(`"cart": 90`)))
	require.Equal(t, "./search?q=t-90.", s.send(console.Operator, "event?id=t-90.", "").Header().Get("Location"))
	for _, query := range []string{"q=cart-90&type=timeout-1", "q=cart-90&tenant=other", "q=90", "q=%25", "", "by=discarded"} {
		require.NotContains(t, s.get("search?"+query), "matching timer", query)
	}
	require.NotContains(t, s.send(console.Viewer, "search?q=cart-90", "").Body.String(), "t-90.", "keys are hidden from this viewer")
	require.NotContains(t, s.send(console.Viewer, "search?q=c90", "").Body.String(), "cart-90")
}

var furtherTimers = regexp.MustCompile(`(?s)action="\./\w+">(\s*(?:<input[^>]*>)+)\s*<small>The search has not read all timers`)

func TestEachTimerIsListedAndFoundOnce(t *testing.T) {
	t.Parallel()
	s := newSite(t, 3)
	s.exec(setTimers)
	search := func(path, form string) (all string) {
		for {
			page := s.send(console.Operator, path, form).Body.String()
			all += page
			further := furtherTimers.FindStringSubmatch(page)
			if further == nil {
				return all
			}
			form = confirmation(html.UnescapeString(further[1]))
		}
	}
	for _, pages := range []string{s.pages("timers"), search("search", "tenant=acme"), search("payloads", "contains=cart")} {
		require.Equal(t, 120, strings.Count(pages, "timers-cancel"))
		require.Equal(t, 1, strings.Count(pages, "t-90."))
	}
	require.Contains(t, s.get("outbox"), "Show all timers")
}

func TestADelayedEventShowsItsTimeWhileItsTopicIsPaused(t *testing.T) {
	t.Parallel()
	s := newSite(t, 3)
	s.exec(`insert into millrace.outbox (event_id, topic, partition_key, deliver_at) values ('later', 'orders', 'k', '2040-01-01Z');
		insert into millrace.outbox_pause (topic, actor, reason) values ('orders', 'bob', 'a move')`)
	require.Regexp(t, `(?s)its topic is paused by bob: a move.*href="outbox".*due at <time datetime="2040-01-01`, s.get("event?id=later"))
	require.Contains(t, s.get("search?q=k"), `due at <time datetime="2040-01-01`)
}
