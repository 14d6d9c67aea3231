//go:build gate

package console_test

import (
	"context"
	"errors"
	"net"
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
