//go:build gate

package browser_test

import (
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/go-rod/rod/lib/input"
	"github.com/go-rod/rod/lib/proto"
	"github.com/stretchr/testify/require"
)

func TestAFailedOrderIsFoundCorrectedAndReplayed(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.bankDown.Store(true)
	id := s.place("4711", "Euro")
	s.await(1, "millrace.inbox where state = 'dead'")

	for _, path := range []string{"failures", "outbox", "event?id=" + id} {
		s.open("/viewer/" + path)
		s.see("main", s.topic)
		require.False(t, s.page.MustHas("[href*='/dlq-'], [href*='outbox-']"), path)
	}
	for _, path := range []string{"dlq-replay", "dlq-correct?consumer=" + s.billing + "&event=" + id, "outbox-pause?topic=" + s.topic, "outbox-resume?topic=" + s.topic} {
		status := s.page.MustEval(`async path => (await fetch(path, {method: "POST", body: new URLSearchParams("confirm=1&reason=why&payload={}")})).status`, path)
		require.Equal(t, http.StatusForbidden, status.Int(), path)
	}

	began := time.Now()
	s.open("/operator")
	s.see(".verdict h2", "1 dead letter")
	s.page.Keyboard.MustType(input.Slash)
	s.page.MustInsertText(id[:len(id)-4])
	s.press("[role=search] button")
	s.see("a.id", id)
	s.page.Keyboard.MustType(input.Slash)
	s.page.MustInsertText("4711")
	s.press("[role=search] button")
	s.press("a.id")
	s.see("pre", `unknown currency "Euro"`)
	s.press("[href*=dlq-correct]")
	s.fill("payload", "{\n"+`"order": "4711", "cents": 12900, "currency": "EUR"}`)
	s.press("#preview")
	s.see("tr", `/currency\s+"Euro"\s+"EUR"`)
	s.confirm("typing mistake")

	// The correction fails too, because the bank is down.
	s.see(".line", "the bank refused")
	s.bankDown.Store(false)
	s.press(".line a")
	s.press("[href*=dlq-replay]")
	s.see("pre", "millrace dlq replay")
	require.Equal(t, "true,false", s.page.MustEval(`() => [1, 2].map(() => apply.form.dispatchEvent(
		new SubmitEvent("submit", {submitter: apply, bubbles: true, cancelable: true}))).join()`).Str(), "a double click submits once")
	s.navigate(func() { s.page.MustEval("() => { setTimeout(() => location.reload()) }") })
	s.confirm("the bank is back")
	s.see(".line li:last-child b", "^done$")
	t.Log("from the overview to done:", time.Since(began))
	s.await(1, "invoice where number = '4711' and currency = 'EUR'")
	s.await(1, "millrace.audit where actor = 'ann' and reason = 'typing mistake'")
}

func TestAPausedTopicPilesUpAndIsLetGo(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.place("1", "EUR")
	s.await(1, "invoice")

	// The forms work without the script.
	require.NoError(t, proto.EmulationSetScriptExecutionDisabled{Value: true}.Call(s.page))
	s.open("/operator/outbox")
	s.see("time", "UTC")
	s.press("[href$='outbox-pause?topic=" + s.topic + "']")
	s.confirm("maintenance")
	require.NoError(t, proto.EmulationSetScriptExecutionDisabled{}.Call(s.page))

	require.NoError(t, proto.EmulationSetTimezoneOverride{TimezoneID: "Asia/Kolkata"}.Call(s.page))
	s.open("/operator/outbox")
	s.see("time[title*='5:30'], time[title*=IST]", "")
	s.see("#zone", "Times in Asia.(Kolkata|Calcutta)")
	for n := range 7 {
		s.place(strconv.Itoa(n+2), "EUR")
	}
	s.see("#pending", "^7")
	s.await(1, "invoice")
	s.press("[href*=outbox-resume]")
	s.confirm("maintenance is over")
	s.await(8, "invoice")
	s.see("#pending", "^0")
}

func TestUpdatesContinueUnderAFilterAndSayWhenTheyWait(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.open("/operator/failures")
	s.see(".environment", "^staging$")
	s.fill("owner", "bo")
	s.place("1", "Euro")
	s.see("main", "unknown currency")
	s.see("#pause", "Pause updates")
	s.page.MustInsertText("b")
	require.Equal(t, "bob", s.page.MustEval("() => document.querySelector('[name=owner]').value").Str(), "the text and the caret have stayed")

	s.page.MustEval("() => { document.activeElement.blur(); getSelection().selectAllChildren(document.querySelector('h1')) }")
	s.see("#pause", "Resume updates")
	s.page.MustElement("#pause").MustClick()
	s.see("#pause", "Pause updates")
}

func TestAConsumersNameStaysWholeBesideALongError(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.place("4711", "Euro")
	s.await(1, "millrace.inbox where state = 'dead'")
	s.exec(`update millrace.inbox set consumer = 'orders.invoices', state = 'parked', due_at = now() + '1 hour', error_class = 'panic',
		last_error = repeat('panic: assignment to entry in nil map ', 5)`)
	s.page.MustSetViewport(1280, 800, 1, false)
	s.open("/operator/failures")
	s.press(".notice a")
	s.see("td[data-label=Consumer]", "orders.invoices")
	require.Equal(t, "1 1", s.page.MustEval(`() => [...document.querySelectorAll("td[data-label=Consumer]")].map(cell => {
		const name = document.createRange();
		name.setStart(cell.firstChild, 0);
		name.setEnd(cell.firstChild, "orders.invoices".length);
		return name.getClientRects().length;
	}).join(" ")`).Str(), "lines of the name in each table")
}

func TestALongKeyLeavesRoomForTheError(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.place(strings.Repeat("4711", 50), "Euro")
	s.await(1, "millrace.inbox where state = 'dead'")
	s.page.MustSetViewport(1280, 800, 1, false)
	s.open("/operator/failures")
	s.see("td[data-label=Key]", "4711")
	widths := s.page.MustEval(`() => {
		const key = document.querySelector("td[data-label=Key]");
		return {key: key.offsetWidth, error: key.previousElementSibling.offsetWidth};
	}`)
	require.Greater(t, widths.Get("error").Int(), widths.Get("key").Int())
}
