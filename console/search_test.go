package console_test

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/console"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestSearchByCorrelationAndTheStartOfAnID(t *testing.T) {
	t.Parallel()
	s := newSite(t, 20)
	s.exec(`update millrace.outbox set metadata = '{"correlation_id": "cart-1"}' where position in (3, 4);
		update millrace.inbox set headers = '{"correlation_id": "cart-1"}' where event_id = 'e00000020';
		delete from millrace.outbox where position in (19, 20);
		update millrace.outbox set aggregate_id = 'e0000001' where position = 1`)
	require.Regexp(t, `(?s)3 events for.*e00000020.*e00000004.*e00000003`, s.get("search?q=cart-1"))
	require.NotContains(t, s.send(console.Viewer, "search?q=cart-1", "").Body.String(), "e0000", "the header is hidden from this viewer")

	require.Contains(t, s.get("search?q=E0000000"), "9 events whose id starts with")
	require.Regexp(t, `(?s)1 event for.*Show ids that start so`, s.get("search?q=e0000001"), "an aggregate comes before the start of ids")
	require.Regexp(t, `(?s)10 events whose id starts with.*e00000019`, s.get("search?q=e0000001&by=id"), "with the one that only the inbox knows")
	require.Contains(t, s.get("search?q=%25"), "0 events for")
	s.expect(http.StatusBadRequest, "search?q=a&by=colour", "")
}

func TestSearchByTheUUIDOfAMessage(t *testing.T) {
	t.Parallel()
	s := newSite(t, 20)
	s.exec(`update millrace.outbox set metadata = '{"millrace_uuid": "logged"}' where position = 3;
		update millrace.inbox set headers = '{"millrace_uuid": "logged"}' where state = 'dead';
		update millrace.inbox set state = 'parked', due_at = now() where event_id = 'e00000010'`)
	require.Regexp(t, `(?s)3 events for.*e00000020.*e00000010.*e00000003`, s.get("search?q=logged"))
	require.NotContains(t, s.send(console.Viewer, "search?q=logged", "").Body.String(), "e0000", "the header is hidden from this viewer")
}

func TestRecentAndDiscardedEventsAreListed(t *testing.T) {
	t.Parallel()
	s := newSite(t, 120)
	require.Regexp(t, `(?s)e00000120.*e00000119.*e00000110`, s.get("search"))
	require.Equal(t, 120, strings.Count(s.pages("search"), `class="id"`))

	s.exec(quarantine)
	s.expect(http.StatusSeeOther, "dlq-discard?consumer=billing&event=e00000010", "confirm=1&reason=why")
	s.expect(http.StatusSeeOther, "outbox-discard?event=e00000001", "confirm=1&reason=why")
	discarded := s.get("search?by=discarded")
	require.Regexp(t, `(?s)e00000001.*e00000010.*discarded in billing`, discarded)
	require.Equal(t, 2, strings.Count(discarded, `class="id"`))
}

func TestAnEventLinksToItsCauseAndItsEffects(t *testing.T) {
	t.Parallel()
	s := newSite(t, 3)
	write := func(id, at, xid string) {
		s.exec(`select setval('millrace.outbox_position_seq', nextval('millrace.outbox_position_seq') + 200000);
			insert into millrace.outbox (event_id, topic, metadata, created_at, xid)
			values ('` + id + `', 'mails', '{"causation_id": "e00000003"}', now() + interval '` + at + `', ` + xid + `);
			insert into millrace.outbox (event_id, topic, created_at) values ('after-` + id + `', 'mails', now() + interval '` + at + `' + '5 s')`)
	}
	write("follow-up", "1 min", "(select xid from millrace.inbox limit 1)")
	write("by-hand", "2 min", "default")
	write("after-a-replay", "3 min", "default")
	s.exec(`insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, updated_at)
		values ('shipping', 'e00000003', 'done', 'orders', '', now() + interval '3 min 2 s')`)

	cause := s.get("event?id=e00000003")
	require.Regexp(t, `(?s)It caused.*>follow-up<.*>after-a-replay<`, cause)
	require.Contains(t, s.pages("search?q=e00000003&by=cause"), ">by-hand<")
	require.Regexp(t, `(?s)Caused by.*q=e00000003`, s.get("event?id=by-hand"))
}

func TestATenantsEventsAreSearchedInSteps(t *testing.T) {
	t.Parallel()
	s := newSite(t, 20)
	s.exec(`update millrace.outbox set tenant = 'acme' where position in (3, 4);
		update millrace.inbox set headers = '{"tenant": "foreign"}' where event_id = 'e00000020'`)
	require.Equal(t, "./search?tenant=acme", s.send(console.Operator, "search?q=acme", "").Header().Get("Location"))
	require.Equal(t, 1, strings.Count(s.get("search?tenant=acme&key=key-3&type=order.placed"), `class="id"`))
	require.Contains(t, s.get("search?tenant=foreign"), "failures?state=dead&tenant=foreign")
	require.Contains(t, s.get("failures?state=waiting&tenant=foreign"), "failures?state=dead&tenant=foreign")
	for _, path := range []string{"search?tenant=acme", "failures?key=key-20", "outbox?tenant=acme"} {
		require.Equal(t, http.StatusForbidden, s.send(console.Viewer, path, "").Code, "tenants and keys are hidden from this viewer")
	}

	s.exec(`select setval('millrace.outbox_position_seq', 200000); insert into millrace.outbox (event_id, topic) values ('new', 'orders')`)
	require.Contains(t, s.get("search?tenant=acme"), "The search has gone back to")
	require.Equal(t, 2, strings.Count(s.pages("search?tenant=acme"), `class="id"`))
}

func TestAProblemRepeatsOnlyTheBeginningOfAnOversizeID(t *testing.T) {
	t.Parallel()
	text := newSite(t, 20).expect(http.StatusNotFound, "event?id="+strings.Repeat("x", 10_000), "")
	require.Regexp(t, `event "x{100}\.\.\.".*Check the id`, text)
}

func TestAnotherProducersEventIsDescribedByItsHeaders(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1)
	s.exec(`insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, record_key, headers) values
		('billing', 'foreign', 'blocked', 'payments', '', 'its-key',
		 '{"event_type": "captured", "aggregate_type": "payment", "aggregate_id": "o-1", "aggregate_version": "x", "tenant": "acme", "causation_id": "c"}')`)
	for _, query := range []string{"q=o-1", "q=its-key", "q=c&by=cause", "tenant=acme", "key=its-key", "type=captured"} {
		require.Regexp(t, `(?s)<b>captured.*>foreign<.*payment/o-1.*its-key.*acme.*blocked in billing`, s.get("search?"+query), query)
	}
	hidden := s.send(console.Viewer, "search?q=o-1", "").Body.String()
	require.Contains(t, hidden, "payment/o-1")
	require.NotRegexp(t, "its-key|acme", hidden)
}

func TestPayloadsAreSearchedWithAPostedText(t *testing.T) {
	t.Parallel()
	s := newSite(t, 60)
	s.exec(`update millrace.outbox set payload = '<i>"4711"' where position = 3`)
	require.Regexp(t, `method="post" action="payloads"><input type="hidden" name="contains" value="4711"`, s.get("search?q=4711"))
	page := s.send(console.Operator, "payloads", "contains="+url.QueryEscape(`<i>"4711"`)).Body.String()
	require.Regexp(t, `(?s)1 event with.*e00000003`, page)
	require.NotContains(t, page, "<i>")
	require.NotRegexp(t, `(href|action)="[^"]*4711`, page, "an address can reach a log")
	require.NotContains(t, s.get("payloads?contains=4711"), "e00000003")
	require.Contains(t, s.expect(http.StatusOK, "payloads", "contains=4711&key=key-4"), "base64")
	s.expect(http.StatusBadRequest, "payloads", "contains=4711&after=x")

	first := s.expect(http.StatusOK, "payloads", "contains=xxx&type=order.placed")
	require.Regexp(t, `(?s)50 events with.*name="after" value="11".*name="type" value="order.placed".*has gone back to`, first)
	require.Contains(t, s.expect(http.StatusOK, "payloads", "contains=xxx&after=11"), "9 events with")
	require.Equal(t, "0", s.value("select count(*) from millrace.audit"))
}

func TestOnlyAReaderOfPayloadsSearchesThem(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1)
	require.Equal(t, http.StatusForbidden, s.send(console.Viewer, "payloads", "contains=xxx").Code)
	require.NotContains(t, s.send(console.Viewer, "search?q=xxx", "").Body.String(), "payloads")
	require.Equal(t, http.StatusForbidden, s.send(console.Operator, "payloads", "contains=xxx", "Sec-Fetch-Site", "cross-site").Code)

	s.serve(testkit.Open(t, "postgres", testkit.As(t, s.dsn, migrations.Peer)), console.Config{})
	s.expect(http.StatusForbidden, "payloads", "contains=xxx")

	var log testkit.Log
	s.serve(s.db, console.Config{Logger: &log})
	require.Contains(t, s.send(console.Viewer, "payloads", "contains=xxx").Body.String(), "e00000001")
	s.exec("alter table millrace.outbox_shard rename to gone")
	s.expect(http.StatusServiceUnavailable, "payloads", "contains=xxx")
	require.Contains(t, log.String(), "outbox_shard")
	require.NotRegexp(t, "xxx|787878", log.String())
}

func TestAnEmptyResultNamesTheSearchOfMetadata(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1)
	require.Contains(t, s.get("search?q=customer-815"), "--metadata")
	require.Contains(t, s.expect(http.StatusOK, "payloads", "contains=customer-815"), "--metadata")
	require.NotContains(t, s.expect(http.StatusOK, "payloads", "contains=xxx"), "--metadata")
}

func TestARefusalOverPlainHTTPNamesAProxyThatChangesTheHost(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1)
	const form, keptHost = "contains=xxx", "http://example.com" // the host of httptest's requests
	require.Equal(t, http.StatusOK, s.send(console.Operator, "payloads", form, "Origin", keptHost).Code)

	proxied := s.send(console.Operator, "payloads", form, "Origin", "http://console.example")
	require.Equal(t, http.StatusForbidden, proxied.Code)
	require.Contains(t, proxied.Body.String(), "a proxy must keep the Host header")

	foreign := s.send(console.Operator, "payloads", form, "Origin", "https://other.example", "Sec-Fetch-Site", "cross-site")
	require.Equal(t, http.StatusForbidden, foreign.Code)
	require.NotContains(t, foreign.Body.String(), "proxy")
}

func TestAFilterNeverWidensASearch(t *testing.T) {
	t.Parallel()
	s := newSite(t, 3)
	s.exec(`update millrace.outbox set aggregate_id = '17' where position = 1;
		insert into millrace.outbox (event_id, topic, event_type) values ('17ab', 'orders', 'order.paid'), ('18ab', 'orders', 'order.paid'), ('19ab', 'orders', 'order.paid');
		insert into millrace.outbox_timer (topic, event_type, key, event_id, due_at) values ('orders', 'timeout', '19', 't', now() + interval '1 h')`)
	for _, text := range []string{"17", "19"} {
		page := s.get("search?type=order.paid&q=" + text)
		require.NotContains(t, page, text+"ab")
		require.Regexp(t, `(?s)Show ids that start so.*Search without the filters`, page)
	}
	require.Regexp(t, `(?s)1 event whose id starts with “18”.*18ab`, s.get("search?type=order.paid&q=18"))
	require.Regexp(t, `(?s)name="by" value="id".*1 event whose id starts with “17”.*17ab`, s.get("search?type=order.paid&q=17&by=id"))
	require.Regexp(t, `(?s)role="search".*name="type" value="order.paid".*>Find<`, s.send(console.Viewer, "search?type=order.paid", "").Body.String())
}
