//go:build gate

package browser_test

import (
	"context"
	"database/sql"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
)

func (s *shop) lacks(selector string) {
	s.t.Helper()
	require.False(s.t, s.page.MustHas(selector), selector)
}

func (s *shop) find(text string) {
	s.t.Helper()
	s.fill("q", text)
	s.press("[role=search] button")
}

func TestSearchesFindWhatTheyShowAndNoMore(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.place("17", "EUR")
	s.exec(`insert into millrace.outbox (event_id, topic, event_type, payload) values ('17ab', $1, 'order.paid', $2), ('csv', $1, 'list', $3)`,
		s.topic, []byte("{\r\n\t\"cents\" : [ 170 , 2 ]\r\n}"), []byte("id;name \r\n18;Ann\r\n"))

	s.open("/operator/search")
	s.fill("type", "order.paid") // typed, and not applied yet
	s.find("17")
	s.holds("type", "order.paid")
	s.see(".empty", "both the search and the filters")
	s.lacks("a.id")
	s.press(".further button")
	s.see("h2", "^1 event whose id starts with “17”")
	s.find("17")
	s.holds("type", "order.paid")
	s.lacks("a.id")

	for id, line := range map[string]string{"17ab": "    170, ", "csv": `id;name \r`} {
		s.open("/operator/event?id=" + id)
		shown := s.page.MustEval(`() => [...document.querySelectorAll("pre")].at(-1).textContent`).Str()
		require.Contains(t, shown, strings.TrimSpace(line))
		for _, text := range []string{shown, line} {
			s.open("/operator/payloads")
			s.fill("contains", text)
			s.press(".filters button")
			s.see("a.id", "^"+id+"$")
		}
	}
}

func TestAScheduledTimerIsFound(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	msg := event.New("cart.expired", []byte(`{"cart":"private-815"}`))
	due := time.Date(2040, 1, 1, 12, 0, 0, 0, time.UTC)
	require.NoError(t, s.pipeline.JoinTx(t.Context(), func(ctx context.Context, _ *sql.Tx) error {
		msg.SetContext(ctx)
		return s.pipeline.Outbox().Schedule(s.topic, "cart-815", due, msg)
	}))
	const dueTime = "time[datetime^='2040-01-01T12:00']"
	s.open("/operator/")
	for _, text := range []string{"cart-815", msg.UUID} {
		s.find(text)
		s.see("#timers "+dueTime, "")
	}
	s.find("private-815")
	s.press("#in-payloads")
	s.see("#timers "+dueTime, "")
	s.noAddressHas("private")
	s.press(".tabs [href=timers]")
	s.press("[href*=timers-cancel]")
	s.confirm("the cart is paid")
	s.await(0, "millrace.outbox_timer")

	s.open("/operator/outbox-pause?topic=" + s.topic)
	s.confirm("a move")
	s.open("/operator/event?id=" + s.place("1", "EUR", event.DeliverAt(due)))
	s.see(".awaited", "paused by ann: a move")
	s.see(".awaited "+dueTime, "")
}

func TestACorrectionPublishesWhatThePageShows(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	id := s.place("1", "Euro")
	s.await(1, "millrace.inbox where state = 'dead'")
	s.exec("update millrace.inbox set payload = 'currency=Euro'")
	s.open("/operator/dlq-correct?consumer=" + s.billing + "&event=" + id)
	s.fill("payload", "currency=USD")
	s.press("#preview")
	s.see("#published", "currency=USD")
	s.page.MustElement("summary").MustClick()
	s.fill("payload", "currency=CHF\ncents=5")
	s.confirm("a typing mistake")
	s.see("main [role=alert]", "you have edited the form")
	s.see("#published", `currency=CHF\ncents=5`)
	s.await(0, "millrace.audit")
	s.press("#apply")
	s.await(1, `millrace.outbox where topic not like '%.dlq' and payload = E'currency=CHF\ncents=5'`)
	s.see(".failed-again", "The correction has failed")
}

func TestFormListAndActionAgreeAfterBack(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.place("1", "Euro")
	s.place("2", "Dollar")
	s.await(2, "millrace.inbox where state = 'dead'")
	const discard = ".head [href*=dlq-discard]"
	s.open("/operator/failures")
	s.fill("error", "Euro")
	s.see(".unapplied", "does not have these filters")
	require.False(t, s.page.MustElement(discard).MustVisible(), "it would take both events")
	s.press(".filters button")
	s.back()
	s.holds("error", "")
	require.Len(t, s.page.MustElements("[name=tick]"), 2)

	s.forward()
	s.holds("error", "Euro")
	s.press(discard)
	s.see("#selected", "error contains Euro")
	s.confirm("a test order")
	s.back()
	s.see("#confirmed:not([hidden])", "Going back undoes nothing")
	s.lacks("#apply")
	s.back()
	s.lacks("[name=tick]")
	s.back()
	s.see("td", "Dollar")
	require.Len(t, s.page.MustElements("[name=tick]"), 1)
}

func TestAnErrorKeepsItsFormAndTheAuditItsChangesApart(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	for _, currency := range []string{"Euro", "Euro", "Dollar", "Dollar"} {
		s.place("1", currency)
	}
	s.await(4, "millrace.inbox where state = 'dead'")
	for _, currency := range []string{"Euro", "Dollar"} {
		s.open("/operator/dlq-discard?error=" + currency)
		s.confirm("test orders")
	}
	s.press("nav [href=audit]")
	s.fill("actor", "ann")
	s.fill("until", "soon")
	s.press(".filters button")
	s.see("main [role=alert]", "soon")
	s.holds("actor", "ann")
	_, example, _ := strings.Cut(*s.page.MustElement("[name=until]").MustAttribute("title"), "such as ")
	s.fill("until", example)
	s.press(".filters button")
	s.lacks("main [role=alert]")

	s.press("nav [href=audit]")
	s.press("td [href*=change]")
	require.Len(t, s.page.MustElements("a.id"), 2)
	s.press("nav [href=retention]")
	s.see("h1", "retention")
}

func TestWaitingAndFailedEventsLeadToTheirCauses(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	dead, parked, blocked := s.place("1", "Euro"), s.place("2", "gone"), s.place("2", "EUR")
	s.await(3, "millrace.inbox where state in ('dead', 'parked', 'blocked')")
	s.open("/operator/event?id=" + blocked)
	s.press(".wait a.id")
	s.see(".lead", parked)
	s.see(".wait", "blocks 1 later event.*"+blocked)
	s.see(".wait", "becomes a dead letter")

	s.open("/operator/search")
	s.press("a.id[href*='" + s.billing + "']")
	s.see("h1", "Copy of a dead letter")
	s.press("#original a")
	s.see(".lead", dead)
	s.press("[href*=dlq-replay]")
	s.confirm("perhaps it works")
	s.see(".failed-again", `is a dead letter: unknown currency "Euro"`)
	s.lacks(".notice.good")

	s.exec(`update millrace.inbox set payload = '{"currency": "gone"}' where event_id = $1`, dead)
	s.open("/operator/dlq-replay?consumer=" + s.billing)
	s.confirm("once more")
	s.see("#failed", "^1$")
	s.see("tr", `parked.*\s+.*HTTP 410`)
	s.open("/operator/consumer-pause?consumer=" + s.billing)
	s.confirm("a bad deploy")
	s.open("/operator/event?id=" + dead)
	s.see(".wait", "because ann has paused it")
	s.press(".wait [href=consumers]")
	s.see("section", "Paused by ann")
}
