package console_test

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/console"
)

// newQuietSite has no event. Its clock stands still, so that ages and paces are exact.
func newQuietSite(t *testing.T) *site {
	s := newSite(t, 0)
	s.exec(`create or replace function millrace.clock() returns timestamptz language sql as $$select timestamptz '` + s.value("select date_trunc('second', now())::text") + `'$$`)
	return s
}

func (s *site) startRelay() {
	s.exec("insert into millrace.outbox_relay values (gen_random_uuid(), 'relay', 1, now() + interval '1 hour')")
}

// write adds events evenly between two ages in seconds.
func (s *site) write(topic string, events, from, to int) {
	s.exec(fmt.Sprintf(`insert into millrace.outbox_topic values ('%[1]s', 1) on conflict do nothing;
		insert into millrace.outbox (event_id, topic, partition_key, created_at)
		select gen_random_uuid(), '%[1]s', 'k', millrace.clock() - interval '1 second' * (%d - %d * n::float8 / %[4]d) from generate_series(1, %[4]d) n`,
		topic, from, from-to, events))
}

// sendAt gives the events that match a receipt each. Their age is an expression of their position, in seconds.
func (s *site) sendAt(where, age string) {
	s.exec(`insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version, sent_at)
		select shard, position >> 10, array[position], '{0}', array[position], '{1}', 1, millrace.clock() - interval '1 second' * (` + age + `)
		  from millrace.outbox where ` + where + ` order by position`)
}

var headlinePattern = regexp.MustCompile(`(?s)class="verdict (\w+)".*?<h2>(.*?)</h2>`)

// headline returns the overview's tone and headline, and the whole page.
func (s *site) headline() (headline, page string) {
	s.t.Helper()
	console.Forget(s.handler)
	page = s.get("")
	return strings.Join(headlinePattern.FindStringSubmatch(page)[1:], ": "), page
}

func (s *site) says(want string) (page string) {
	s.t.Helper()
	headline, page := s.headline()
	require.Equal(s.t, want, headline)
	return page
}

func TestTheOverviewSaysThatAReplayRunsOrWhyItHasStopped(t *testing.T) {
	t.Parallel()
	s := newSite(t, 20)
	s.startRelay()
	s.exec(`insert into millrace.replay (id, state, filter, actor, reason, per_second, max_error_ratio)
		values (gen_random_uuid(), 'running', '{}', 'ann', 'mended', 50, 0.5)`)
	require.Regexp(t, `(?s)Also.*A replay is running.*mended`, s.says("warn: 2 dead letters in billing"))
	s.expect(http.StatusSeeOther, "job-stop?id="+s.value("select id::text from millrace.replay"), "confirm=1&reason=overload")
	require.Regexp(t, `(?s)Also.*A replay has stopped.*overload`, s.says("warn: 2 dead letters in billing"))
}

func TestARefusedTimerIsShownAndCanBeCancelled(t *testing.T) {
	t.Parallel()
	s := newSite(t, 20)
	s.exec(`insert into millrace.outbox_timer (topic, event_type, key, event_id, due_at, failures, last_error)
		values ('orders', 'timeout', '<b>k', 'a', now() - interval '1 h', 2, 'id is used'), ('orders', 'timeout', 'other', 'b', now() - interval '1 h', 0, null)`)
	require.Regexp(t, `(?s)1 refused timer.*1 overdue timer`, s.get(""))
	require.Regexp(t, `(?s)key <b>k.*id is used.*timers-cancel\?id=1`, s.get("outbox"))
	require.NotContains(t, s.send(console.Operator, "outbox", "").Body.String(), "<b>k")
	require.NotContains(t, s.send(console.Viewer, "outbox", "").Body.String(), "key other")

	require.Contains(t, s.get("timers-cancel?id=1"), "millrace timers cancel --reason REASON 1")
	s.expect(http.StatusSeeOther, "timers-cancel?id=1", "confirm=1&reason=why")
	require.Equal(t, "ann why timer.cancel", s.value("select concat_ws(' ', actor, reason, action) from millrace.audit"))
	require.Equal(t, "other", s.value("select string_agg(key, ' ') from millrace.outbox_timer"))
	require.Contains(t, s.expect(http.StatusConflict, "timers-cancel?id=1", "confirm=1&reason=why"), "Timer 1 has fired")
	require.NotContains(t, s.get(""), "refused timer")
}

func TestAnOverdueSeriesIsShown(t *testing.T) {
	t.Parallel()
	s := newQuietSite(t)
	s.exec(`insert into millrace.outbox_series (topic, event_type, key, next_at)
		values ('days', 'day.ended', 'nightly', now() - interval '3 days'), ('days', 'hour.ended', 'hourly', now())`)
	require.Contains(t, s.says("bad: 1 overdue series"), "due 3 days ago")
	require.Regexp(t, `(?s)id="series".*key nightly.*overdue.*key hourly.*waiting`, s.get("outbox"))
	require.NotContains(t, s.send(console.Viewer, "outbox", "").Body.String(), "nightly")
}

func TestAProvidersOutageIsInTheChartAndItsErrorInTheHeadline(t *testing.T) {
	t.Parallel()
	s := newQuietSite(t)
	s.startRelay()
	s.write("orders", 47, 60, 60)
	s.sendAt("true", "60")
	s.exec(`insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, created_at)
		select 'billing', event_id, 'blocked', topic, '', '{}', created_at from millrace.outbox;
		update millrace.inbox i set state = 'parked', due_at = now() + interval '1 h', fingerprint = position = 1,
		       last_error = case when position = 1 then 'bad card' else 'the provider is down' end
		  from millrace.outbox o where o.event_id = i.event_id and position <= 5`)
	page := s.says("warn: Consumer billing has parked 5 events and blocked 42, for up to 60 s")
	require.Contains(t, page, `class="symptoms"><li>4 in billing: the provider is down`)
	const chart, present = `aria-label="unread events, at most 47"`, `(?s).*<rect x="119" width="1"`
	require.Regexp(t, chart+present, page)

	s.exec("update millrace.inbox set state = 'done', due_at = null, updated_at = millrace.clock() - interval '20 s'")
	page = s.says("good: Nothing needs a person")
	require.Contains(t, page, chart, "the chart remembers the outage")
	require.NotRegexp(t, chart+present, page)
}
