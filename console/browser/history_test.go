//go:build gate

package browser_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/go-rod/rod"
	"github.com/go-rod/rod/lib/proto"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func atBothWidths(t *testing.T, test func(*testing.T, *shop)) {
	for _, width := range []int{1280, 390} {
		t.Run(fmt.Sprint(width), func(t *testing.T) {
			t.Parallel()
			s := newShop(t)
			s.page.MustSetViewport(width, 700, 1, false)
			test(t, s)
		})
	}
}

// travel uses the browser's own buttons, and waits until a page of the console is ready in place of the present one.
func (s *shop) travel(button func()) {
	s.t.Helper()
	s.page.MustEval("() => { window.left = true; addEventListener('pageshow', () => delete window.left) }")
	button()
	const ready = "() => !window.left && document.readyState === 'complete' && !document.querySelector('main')?.inert"
	limited := s.page.Timeout(patience)
	err := limited.Wait(rod.Eval(ready))
	for err != nil && strings.Contains(err.Error(), "target navigated") { // a page from the browser's cache reloads itself
		err = limited.Wait(rod.Eval(ready))
	}
	require.NoError(s.t, err)
	require.True(s.t, s.page.MustHas("header .brand"), "this is the browser's error page")
	require.Empty(s.t, s.page.MustElement("#stale").MustText())
}

func (s *shop) back()    { s.t.Helper(); s.travel(func() { s.step(-1) }) }
func (s *shop) forward() { s.t.Helper(); s.travel(func() { s.step(1) }) }
func (s *shop) reload()  { s.t.Helper(); s.travel(s.refresh) }

func (s *shop) refresh() { require.NoError(s.t, proto.PageReload{}.Call(s.page)) }

func (s *shop) step(entries int) {
	history, err := s.page.GetNavigationHistory()
	require.NoError(s.t, err)
	require.NoError(s.t, proto.PageNavigateToHistoryEntry{EntryID: history.Entries[history.CurrentIndex+entries].ID}.Call(s.page))
}

// noAddressHas checks what a proxy would have logged.
func (s *shop) noAddressHas(text string) {
	s.addresses.Range(func(address, _ any) bool {
		require.NotContains(s.t, address, text)
		return true
	})
}

// holds checks that a field is visible, and has a text.
func (s *shop) holds(name, text string) {
	s.t.Helper()
	field := s.page.MustElement("[name=" + name + "]:not([type=hidden])")
	require.Equal(s.t, text, field.MustProperty("value").Str())
	require.True(s.t, field.MustEval("() => this.checkVisibility()").Bool(), name)
}

// stays checks a page, and checks it again after Reload.
func (s *shop) stays(check func()) {
	s.t.Helper()
	check()
	s.reload()
	check()
}

func TestBackAndReloadKeepEachEditOfACorrection(t *testing.T) {
	t.Parallel()
	atBothWidths(t, func(t *testing.T, s *shop) {
		const first, latest = "{\n" + `"order": "private", "currency": "USD"}`, `{"order": "private", "currency": "CHF"}`
		id := s.place("4711", "Euro")
		s.await(1, "millrace.inbox where state = 'dead'")
		s.open("/operator/event?id=" + id)
		s.press("[href*=dlq-correct]")
		s.fill("payload", first)
		s.stays(func() { s.holds("payload", first) })
		s.press("#preview")
		s.stays(func() { s.see("ins", "USD") })
		s.page.MustElement("summary").MustClick()
		s.fill("payload", latest)
		s.press("#preview")
		s.fill("reason", "a private reason")
		s.stays(func() { s.see("ins", "CHF"); s.holds("reason", "a private reason") })

		s.back()
		s.stays(func() { s.see("ins", "USD"); s.holds("payload", latest) })
		s.back()
		s.holds("payload", first)
		s.forward()
		s.forward()
		s.press("#apply")
		s.await(1, "invoice where currency = 'CHF'")
		s.stays(func() { s.see(".line", "corrected") })
		s.back()
		s.stays(func() { s.see("[role=alert]", "already been corrected"); s.holds("payload", latest) })
		s.await(1, "millrace.audit")
		s.noAddressHas("private")
	})
}

func TestBackAndReloadKeepASearchOutOfTheAddress(t *testing.T) {
	t.Parallel()
	atBothWidths(t, func(t *testing.T, s *shop) {
		id := s.place("1", "private")
		s.place("2", "EUR", event.Tenant("private-tenant"))
		s.await(2, "millrace.inbox")
		s.open("/operator/")
		s.fill("q", "private")
		s.press("[role=search] button")
		s.press("#in-payloads")
		s.press("a.id")
		s.back()
		s.stays(func() { s.see("a.id", id); s.holds("contains", "private") })
		s.press(".tabs [href=payloads]")
		s.holds("contains", "")
		s.back()
		s.see("a.id", id)
		s.back()
		s.stays(func() { s.see("h2", "0 events for “private”"); s.holds("q", "private") })
		s.fill("q", "private-tenant")
		s.press("[role=search] button")
		s.stays(func() { s.see("td", "order/2"); s.holds("tenant", "private-tenant") })
		s.noAddressHas("private")
	})
}

// action is a form of the console. The statement before gives it something to change, and a field leads to a preview.
type action struct{ before, path, field, text string }

func (s *shop) applyOnce(a action) {
	s.t.Helper()
	s.t.Log(a.path)
	if a.before != "" {
		s.exec(a.before)
	}
	s.open("/operator/" + a.path)
	if a.field != "" {
		s.fill(a.field, a.text)
		s.press("#preview")
	}
	s.confirmOnce("private")
}

// confirmOnce confirms the page's action, and checks that Back and Reload keep its reason and do not repeat it.
func (s *shop) confirmOnce(reason string) {
	s.t.Helper()
	s.confirm(" ") // the console refuses this reason, and its answer is a posted page
	s.see("[role=alert]", "Give a reason")
	s.fill("reason", reason)
	s.stays(func() { s.holds("reason", reason) })
	s.press("#apply")
	s.see("[role=status]", "saved")
	const audited = "select count(*) from millrace.audit where action <> 'inbox.replay'" // a replay writes those later
	changes := testkit.Scan[int](s.t, s.db, audited)
	s.reload()
	s.back()
	s.reload()
	s.back()
	require.Equal(s.t, changes, testkit.Scan[int](s.t, s.db, audited))
	s.noAddressHas(reason)
}

func TestBackAndReloadRepeatNoAction(t *testing.T) {
	t.Parallel()
	atBothWidths(t, func(t *testing.T, s *shop) {
		s.place("0", "EUR")
		s.await(1, "invoice")
		id := s.place("1", "Euro")
		s.place("2", "gone")
		s.await(2, "millrace.inbox where state in ('dead', 'parked')")
		for _, a := range []action{
			{path: "dlq-assign?consumer=" + s.billing, field: "to", text: "private team"},
			{path: "dlq-replay?consumer=" + s.billing + "&event=" + id},
			{path: "dlq-retry?consumer=" + s.billing},
			{path: "dlq-discard?consumer=" + s.billing},
			{path: "consumer-pause?consumer=" + s.billing},
			{path: "consumer-resume?consumer=" + s.billing},
			{path: "outbox-confirm?topic=" + s.topic, field: "partitions", text: "6"},
			{path: "outbox-pause", field: "name", text: s.topic},
			{path: "outbox-resume?topic=" + s.topic},
		} {
			s.applyOnce(a)
		}
	})
}

func TestBackAndReloadRepeatNoRareAction(t *testing.T) {
	t.Parallel()
	const (
		job        = "00000000-0000-4000-8000-000000000001"
		other      = "00000000-0000-4000-8000-000000000002"
		quarantine = `with e as (insert into millrace.outbox (event_id, topic, partition_key) values ('%[1]s', 'orders', '%[1]s') returning *)
			insert into millrace.outbox_parked (shard, position, event_id, topic, partition_key, state, blocks)
			select shard, position, event_id, topic, partition_key, 'quarantined', true from e`
	)
	atBothWidths(t, func(t *testing.T, s *shop) {
		s.place("0", "EUR")
		s.await(1, "invoice")
		require.NoError(t, s.pipeline.Close()) // or it would work on these rows
		for _, a := range []action{
			{path: "outbox-retry?event=a", before: fmt.Sprintf(quarantine, "a")},
			{path: "outbox-skip?event=b", before: fmt.Sprintf(quarantine, "b")},
			{path: "outbox-discard?event=c", before: fmt.Sprintf(quarantine, "c")},
			{path: "timers-cancel?id=1", before: `insert into millrace.outbox_timer (topic, event_type, key, event_id, due_at)
				values ('orders', 'timeout', 'k', 't', now() + interval '1 h')`},
			{path: "calls-record?consumer=mail&event=d&step=charge", field: "outcome", text: "private receipt", before: `
				insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, deaths) values ('mail', 'd', 'dead', 'orders', '', '{}', 1);
				insert into millrace.external_effect (consumer, event_id, step, idempotency_key, state) values ('mail', 'd', 'charge', 'key', 'begun')`},
			{path: "job-stop?id=" + job, before: `insert into millrace.replay (id, state, filter, actor, reason, per_second, max_error_ratio)
				values ('` + job + `', 'running', '{}', 'bob', 'mended', 50, 0.5)`},
			{path: "dlq-resume?id=" + job},
			{path: "job-cancel?id=" + other, before: `insert into millrace.replay (id, state, filter, actor, reason, per_second, max_error_ratio)
				values ('` + other + `', 'running', '{}', 'bob', 'mended', 50, 0.5)`},
			{path: "reconcile-explain?kind=no_intent", before: `with run as (
				insert into millrace.ledger_run (id, state, snapshot, lsn, anchor, watermark, plan, report, balanced)
				select gen_random_uuid(), 'done', pg_current_snapshot(), pg_current_wal_lsn(), '', clock_timestamp(), '{}', '{}', false returning id)
				insert into millrace.ledger_finding (run_id, kind, subject) select id, 'no_intent', id::text from run`},
		} {
			s.applyOnce(a)
		}
	})
}

func TestARefusedConfirmationIsNotSentAgain(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.place("1", "Euro")
	s.await(1, "millrace.inbox where state = 'dead'")
	s.open("/operator/failures")
	s.page.MustElement("[name=tick]").MustClick()
	s.press("[formaction=dlq-discard]")
	s.back()
	s.stays(func() { require.True(t, s.page.MustHas("[name=tick]:checked")) })
	s.forward()
	s.exec("update millrace.inbox set state = 'discarded'")
	s.confirm("a test order")
	s.see("[role=alert]", "Nothing was changed")
	s.exec("update millrace.inbox set state = 'dead'") // the confirmation would now be accepted
	s.reload()
	s.holds("reason", "a test order")
	s.await(0, "millrace.audit")
}

func TestAnEditOutlastsAConsoleThatIsDown(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	id := s.place("1", "Euro")
	s.await(1, "millrace.inbox where state = 'dead'")
	s.open("/operator/dlq-correct?consumer=" + s.billing + "&event=" + id)
	s.fill("payload", `{"currency": "CHF"}`)
	s.press("#preview")
	s.postStatus.Store(http.StatusBadGateway)
	s.navigate(s.refresh)
	s.see("#stale", "lacks its result")
	s.holds("payload", `{"currency": "CHF"}`)
	s.postStatus.Store(0)
	s.reload()
	s.see("ins", "CHF")
}

func TestASearchAndItsFiltersBothApply(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	id := s.place("4711", "EUR", event.Tenant("acme"))
	s.place("4711", "EUR", event.Tenant("other"))
	s.place("4712", "EUR", event.Tenant("acme"))
	only := func() {
		t.Helper()
		s.see("a.id", id)
		require.Len(t, s.page.MustElements("a.id"), 1)
	}
	s.open("/operator/search")
	s.fill("q", "4711") // typed, and not sent yet
	s.fill("tenant", "acme")
	s.press(".filters button")
	s.stays(only)
	s.press("#in-payloads")
	only()
	s.open("/operator/search?q=4711")
	s.see("h2", "2 events")
	s.fill("tenant", "acme")
	s.press(".filters button")
	only()
	s.fill("type", "order.paid")
	s.press(".filters button")
	s.see(".empty", "both the search and the filters")
}
