//go:build full

package browser_test

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/go-rod/rod/lib/proto"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/service"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/ledger"
)

var (
	screenshots = flag.String("screenshots", "", "folder that receives a picture of each page")
	incidents   = flag.String("incidents", "", "folder that receives a picture of the overview in each incident")
)

func TestEveryPageFits(t *testing.T) {
	brokers := testkit.StartKafkaAs(t, service.KafkaConfig{}).Brokers()
	testkit.MakeTopic(t, brokers, "orders", 3)
	s := openShop(t, brokers, "orders", "billing", "shipping")
	for n := range 300 {
		s.place(strconv.Itoa(4400+n), "EUR")
		if placed := n + 1; placed%10 == 0 { // each order needs a receipt below, and only neighbours may share one
			s.await(placed, "millrace.outbox_status where sent_at is not null")
		}
	}
	s.await(600, "millrace.inbox")
	// The orders are spread over the last hour, with an outage of eight minutes, so that the charts have a shape.
	s.exec(`update millrace.outbox set created_at = now() - interval '11.5 seconds' * greatest(0, 300 - position + 9 * sin(position / 19.0));
		update millrace.outbox_receipt_batch b
		   set sent_at = case when now() - o.created_at between '12 min' and '20 min' then now() - interval '12 min' else o.created_at end
		  from millrace.outbox o where o.position = b.positions[1];
		update millrace.inbox i set (created_at, updated_at) = (select at, at from (select o.sent_at + (o.sent_at - o.created_at) / 3 as at) handled)
		  from millrace.outbox_status o where o.event_id = i.event_id`)
	s.bankDown.Store(true)
	id, replayed := s.place("4711", "Euro"), s.place("4712", "EUR")
	for n := range 3 {
		s.place(strconv.Itoa(4713+n), "EUR")
	}
	s.await(5, "millrace.inbox where state = 'dead'")
	s.bankDown.Store(false)
	s.open("/operator/dlq-replay?consumer=billing&event=" + replayed)
	s.confirm("Try one with the rotated API key")
	for range 3 {
		s.place("4790", "gone", event.Tenant("acme"))
	}
	s.await(2, "millrace.inbox where state = 'blocked'")
	s.open("/operator/outbox-pause?type=order&id=4800")
	s.confirm("Suspected fraud")
	s.place("4800", "EUR")
	s.await(1, "millrace.outbox_parked")
	s.exec("update millrace.outbox set payload = '{}' where position = 7")
	l, err := ledger.New(s.db, ledger.Config{Connection: kafka.Connection{Brokers: brokers}}, nil)
	require.NoError(t, err)
	_, err = l.Run(t.Context())
	require.NoError(t, err)
	s.open("/operator/dlq-assign?consumer=billing&event=" + id)
	s.press("#preview")
	s.confirm("I will ask the shop team")
	job := testkit.Scan[string](t, s.db, "select id from millrace.replay")

	for name, path := range map[string]string{
		"overview": "", "failures": "failures", "event": "event?id=" + id, "search": "search?q=4711", "outbox": "outbox", "consumers": "consumers",
		"reconciliation": "reconciliation", "retention": "retention", "audit": "audit", "replay": "replay?id=" + job,
		"payloads": "search?q=Euro", "jobs": "jobs", "waiting": "failures?state=waiting&tenant=acme", "correct": "dlq-correct?consumer=billing&event=" + id,
	} {
		s.open("/operator/" + path)
		if name == "overview" {
			s.see("p small", "^A bar")
		}
		if name == "payloads" {
			s.press("#in-payloads")
		}
		if name == "correct" {
			s.fill("payload", `{"order": "4711", "cents": 12900, "currency": "EUR"}`)
			s.press("#preview")
		}
		require.False(t, s.page.MustHas("main [role=alert]"), name)
		assert.False(t, s.page.MustHas(":is(input, select, textarea):not(label *, [aria-label], [type=hidden])"), "%s has a field without a label", name)
		for _, width := range []int{1280, 880, 390} {
			s.page.MustSetViewport(width, 400, 1, false)
			assert.LessOrEqual(t, s.page.MustEval("() => document.documentElement.scrollWidth").Int(), width, name)
			if width == 1280 || width == 390 && name == "overview" {
				s.photograph(*screenshots, fmt.Sprintf("%s-%d", name, width), "light")
			}
			if width == 1280 && name == "overview" {
				s.photograph(*screenshots, "overview-1280", "dark")
			}
		}
	}
}

// photograph takes a picture in a colour scheme, unless the folder is "".
func (s *shop) photograph(folder, name, scheme string) {
	if folder == "" {
		return
	}
	require.NoError(s.t, proto.EmulationSetEmulatedMedia{Features: []*proto.EmulationMediaFeature{{Name: "prefers-color-scheme", Value: scheme}}}.Call(s.page))
	picture, err := s.page.Screenshot(true, &proto.PageCaptureScreenshot{Format: proto.PageCaptureScreenshotFormatWebp, Quality: new(55)})
	require.NoError(s.t, err)
	require.NoError(s.t, os.WriteFile(filepath.Join(folder, name+"-"+scheme+".webp"), picture, 0o644))
}
