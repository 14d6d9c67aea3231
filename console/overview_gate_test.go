//go:build gate

package console_test

import (
	"context"
	"errors"
	"net"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/console"
	"github.com/millrace-go/millrace/kafka"
)

func TestAnOutageHasOneHeadlineAndThenATimeLeft(t *testing.T) {
	t.Parallel()
	s := newQuietSite(t)
	s.startRelay()
	s.write("orders", 1500, 300, 0) // 5 a second
	const stall = `insert into millrace.outbox_lane (shard, topic, frontier_snapshot, frontier_position, held, reason, since)
		values (0, 'orders', '1:1:', 0, true, 'stalled', millrace.clock() - interval '2 min')`
	s.exec(stall)
	require.NotContains(t, s.says("bad: Nothing is sent for 5 min; 1,500 events wait safely"), "Also")

	unplugged := func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("unplugged") }
	s.serve(s.db, console.Config{Connection: kafka.Connection{Brokers: []string{"127.0.0.1:9092"}, Dialer: unplugged}})
	page := s.says("bad: Kafka is unreachable for 5 min; 1,500 events wait safely")
	require.Regexp(t, `(?s)class="symptoms".*Topic orders is stalled.*unplugged`, page)
	require.NotContains(t, page, "Also")
	require.Regexp(t, `aria-label="unsent events, at most 14\d\d"`, page)
	s.exec("delete from millrace.outbox_lane")
	console.Forget(s.handler)
	require.Regexp(t, `(?s)Kafka is unreachable.*bad">not sending`, s.get("outbox"))

	// The relay has sent 55 a second for 4 s, so the backlog shrinks by 50 a second.
	s.sendAt("position <= 220", "4 - (position - 1) / 55.0")
	page = s.says("warn: Catching up; 1,280 events wait, about 26 s left")
	require.Regexp(t, `(?s)Also.*This console cannot read Kafka`, page)
	s.exec("delete from millrace.outbox_receipt_batch where positions[1] % 20 <> 0")
	require.Contains(t, s.says("warn: The relays are behind; 1,489 events wait"), "Not at this pace")
	s.exec(stall)
	require.NotContains(t, s.says("bad: Topic orders is stalled for 2 min"), "relays are behind")
}

func TestTheFirstVisitShowsTheFirstStep(t *testing.T) {
	t.Parallel()
	s := newQuietSite(t)
	require.Contains(t, s.says("plain: First step: start a relay"), "millrace run")
	s.startRelay()
	s.says("plain: Next step: write the first event")
	s.exec(`insert into millrace.inbox_subscription (consumer, topic, new_at) values ('billing', 'orders', millrace.clock())`)
	s.says("plain: Next step: write the first event")
	s.exec("delete from millrace.inbox_subscription")
	s.write("orders", 1, 1, 1)
	s.sendAt("true", "0")
	s.says("good: Nothing needs a person")
	s.exec("delete from millrace.outbox_relay")
	s.says("bad: No relay is running; no event waits")
}

func TestAPauseIsAChoiceAndHidesNoFault(t *testing.T) {
	t.Parallel()
	s := newQuietSite(t)
	s.startRelay()
	s.write("orders", 40, 600, 500)
	s.expect(http.StatusSeeOther, "outbox-pause?topic=orders", "confirm=1&reason=maintenance")
	require.Regexp(t, `(?s)Paused on purpose.*orders is paused.*maintenance`, s.says("good: Nothing needs a person"))
	s.write("mails", 7, 180, 180)
	s.says("bad: Nothing is sent for 3 min; 7 events wait safely")
}

func TestABadDeployIsOneHeadlineUntilItsConsumerIsPaused(t *testing.T) {
	t.Parallel()
	s := newSite(t, 300)
	s.startRelay()
	require.Regexp(t, `(?s)Also.*Reconciliation is .* behind`, s.says("warn: 30 dead letters in billing"))
	s.exec(`insert into millrace.ledger_run (id, state, snapshot, lsn, anchor, watermark, plan, report, balanced)
		values (gen_random_uuid(), 'done', pg_current_snapshot(), '0/0', '', now(), '{}', '{}', true)`)
	require.NotContains(t, s.says("warn: 30 dead letters in billing"), "Also")

	s.exec("update millrace.inbox set updated_at = now() where state = 'dead'")
	page := s.says("bad: Consumer billing is failing; 30 dead letters")
	require.Regexp(t, `class="symptoms".* in billing: no such customer`, page)
	require.Contains(t, page, "consumer-pause?consumer=billing")
	require.NotContains(t, page, "Also")
	require.NotContains(t, s.send(console.Viewer, "", "").Body.String(), "consumer-pause")

	s.exec("insert into millrace.inbox_pause (consumer, actor, reason) values ('billing', 'ann', 'bad deploy')")
	require.Regexp(t, `(?s)Paused on purpose.*Consumer billing is paused.*bad deploy`, s.says("warn: 30 dead letters in billing"))
}

func TestSentEventsAreCountedOrMarkedAsAnEstimate(t *testing.T) {
	t.Parallel()
	s := newQuietSite(t)
	s.write("orders", 1500, 600, 100)
	// A burst, and then a trickle: the newest receipts say nothing about the minute.
	s.sendAt("position between 501 and 1450", "case when position <= 550 then 90 when position <= 1410 then 50 else 1450 - position end")
	require.Contains(t, s.get("outbox"), `id="sent">900<`)
	// A topic that catches up writes its receipts below the newest ones.
	s.sendAt("position <= 500", "0")
	s.sendAt("position > 1450", "0")
	console.Forget(s.handler)
	require.Regexp(t, `id="sent">≈ 1,4[45]\d<`, s.get("outbox"))
}
