//go:build gate

package console_test

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/admin"
	"github.com/millrace-go/millrace/console"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/ledger"
)

func TestALockedTableEndsThePageWithAnError(t *testing.T) {
	t.Parallel()
	s := newSite(t, 20)
	tx, err := s.db.Begin()
	require.NoError(t, err)
	testkit.Exec(t, tx, "lock table millrace.inbox")
	s.expect(http.StatusServiceUnavailable, "", "")
	require.NoError(t, tx.Rollback())
}

func TestAnUnfinishedReplaySaysWhatItNeeds(t *testing.T) {
	t.Parallel()
	s := newSite(t, 20)
	s.exec("update millrace.inbox set replays = 5")
	require.Regexp(t, `(?s)Preview: 0 events.*override=1`, s.get("dlq-replay"))
	job := s.send(console.Operator, "dlq-replay?override=1", "confirm=2&reason=why").Header().Get("Location")
	require.Contains(t, s.get(job), "waits for a replayer")
	s.exec("update millrace.replay set state = 'stopped'; update millrace.inbox set state = 'done', due_at = null; update millrace.replay_event set result = 'done'")
	s.expect(http.StatusSeeOther, strings.Replace(job, "replay", "dlq-resume", 1), "confirm=1&reason=why")
	require.NotEqual(t, "stopped", s.value("select state from millrace.replay"))
}

func TestAShellReadsAQuotedWordUnchanged(t *testing.T) {
	for _, text := range []string{"", "a b", "it's", `"\`, "$(echo a) `echo b` $HOME", "*", "~", "a\nb\x1b[0m", "\u202eä"} {
		out, err := exec.Command("bash", "-c", "printf '[%s]' "+console.ShellWord(text)).Output()
		require.NoError(t, err)
		require.Equal(t, "["+text+"]", string(out))
	}
}

func TestPagesNameWhatIsAway(t *testing.T) {
	t.Parallel()
	s := newSite(t, 20)
	s.exec("update millrace.inbox set updated_at = updated_at - interval '1 hour'")
	connection := kafka.Connection{Brokers: testkit.Kafka(t)}
	db := testkit.Open(t, "pgx", s.dsn)
	s.serve(db, console.Config{Connection: connection})
	require.Regexp(t, `(?s)No relay is running.*Consumer billing is not running`, s.get(""))

	connection.Dialer = func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("unplugged") }
	s.serve(db, console.Config{Connection: connection})
	require.Regexp(t, `(?s)Kafka is unreachable|This console cannot read Kafka`, s.get(""))
	require.Regexp(t, `2 dead letters`, s.get(""))

	require.NoError(t, db.Close())
	require.Contains(t, s.expect(http.StatusServiceUnavailable, "audit", ""), "millrace doctor")
}

func TestAConsumersTimeLeftCountsWhatOtherProducersAdd(t *testing.T) {
	t.Parallel()
	s := newQuietSite(t)
	topic, group, brokers := testkit.Topic(t, 1), testkit.Group(t), testkit.Kafka(t)
	member := testkit.ClientOn(t, brokers, kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit())
	produce := func(events int, at time.Time) {
		var records []*kgo.Record
		for range events {
			records = append(records, &kgo.Record{Topic: topic, Timestamp: at})
		}
		require.NoError(t, member.ProduceSync(t.Context(), records...).FirstErr())
	}
	produce(1001, time.Now().Add(-time.Hour))
	require.NoError(t, member.CommitRecords(t.Context(), member.PollRecords(t.Context(), 1).Records()...))
	// The consumer has handled 20 a second for 5 s.
	testkit.Exec(t, s.db, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, updated_at)
		select $1, n, 'done', $2, '', millrace.clock() - n * interval '50 ms' from generate_series(1, 100) n`, group, topic)
	s.serve(s.db, console.Config{Connection: kafka.Connection{Brokers: brokers}})
	says := func(want string) {
		t.Helper()
		require.EventuallyWithT(t, func(t *assert.CollectT) { // a busy machine can miss the console's two seconds for Kafka
			headline, _ := s.headline()
			assert.Equal(t, "warn: Consumer "+group+want, headline)
		}, time.Minute, 200*time.Millisecond)
	}
	says(" is catching up; 1,000 events wait, about 50 s left")
	produce(100, time.Now().Add(10*time.Minute)) // they count as the last ten seconds', however slow this test is
	says(" is catching up; 1,100 events wait, about 110 s left")
	produce(100, time.Now().Add(10*time.Minute))
	says(" is behind; 1,200 events wait")

	// A backlog that has only just left the outbox is no fresh work.
	s.startRelay()
	s.write(topic, 1000, 300, 60)
	s.sendAt("true", "1")
	says(" is catching up; 1,200 events wait, about 60 s left")
}

func TestAFailingOrAbsentReaderIsNotCatchingUp(t *testing.T) {
	t.Parallel()
	s := newQuietSite(t)
	topic, other, group, brokers := testkit.Topic(t, 1), testkit.Topic(t, 1), testkit.Group(t), testkit.Kafka(t)
	member := testkit.ClientOn(t, brokers, kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic, other), kgo.DisableAutoCommit())
	var records []*kgo.Record
	for range 1001 {
		records = append(records, &kgo.Record{Topic: topic, Timestamp: time.Now().Add(-time.Hour)})
	}
	require.NoError(t, member.ProduceSync(t.Context(), records...).FirstErr())
	require.NoError(t, member.CommitRecords(t.Context(), member.PollRecords(t.Context(), 1).Records()...))
	testkit.Exec(t, s.db, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, payload, headers, error_class, first_error, last_error, fingerprint, updated_at)
		select $1, n, 'dead', $2, '', '', '{}', 'permanent', 'HTTP 503', 'HTTP 503', 'f', millrace.clock() - n * interval '50 ms' from generate_series(1, 100) n`, group, topic)
	s.serve(s.db, console.Config{Connection: kafka.Connection{Brokers: brokers}})
	shows := func(want string) (page string) {
		t.Helper()
		require.EventuallyWithT(t, func(t *assert.CollectT) { // a busy machine can miss the console's two seconds for Kafka
			_, page = s.headline()
			assert.Contains(t, page, want)
		}, time.Minute, 200*time.Millisecond)
		return page
	}
	page := shows("1,000 unread in Kafka")
	require.Regexp(t, `(?s)is failing; 100 dead letters.*Another 1,000 events wait`, page)
	require.NotContains(t, page, "catching up")

	s.exec("update millrace.inbox set updated_at = updated_at - interval '1 hour'")
	member.PurgeTopicsFromConsuming(topic)
	page = shows("Consumer " + group + " does not read " + topic + "; 1,000 events wait")
	forget := "millrace retention forget " + group + " --topic " + topic
	require.Contains(t, page, forget)
	require.Contains(t, s.get("consumers"), forget)
}

func TestADeadMemberIsNotBlamedOnTheHandler(t *testing.T) {
	t.Parallel()
	s := newQuietSite(t)
	topic, group := testkit.Topic(t, 1), testkit.Group(t)
	testkit.Commit(t, group, topic, 0)
	testkit.KillMember(t, group, topic, "killed", 5*time.Minute)
	testkit.Exec(t, s.db, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, updated_at)
		values ($1, 'e', 'done', $2, '', millrace.clock() - interval '77 s')`, group, topic)
	s.serve(s.db, console.Config{Connection: kafka.Connection{Brokers: testkit.Kafka(t)}})
	says := func(want string) {
		t.Helper()
		require.EventuallyWithT(t, func(t *assert.CollectT) {
			headline, _ := s.headline()
			assert.Contains(t, headline, want)
		}, time.Minute, 200*time.Millisecond)
	}
	testkit.Exec(t, s.db, `insert into millrace.inbox_process (consumer, topic, process, name, types, others, seen_at)
		values ($1, $2, gen_random_uuid(), '', '{}', true, millrace.clock() - interval '20 s')`, group, topic)
	says("waits for a dead member")
	s.exec("update millrace.inbox_process set seen_at = millrace.clock()")
	says("makes no progress")
	testkit.Client(t, kgo.WithContext(t.Context()), kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic)) // its successor
	says("waits for a dead member")
}

// counted returns the overview once all its bars are counted.
func (s *site) counted(path string) string {
	for {
		console.Forget(s.handler)
		if body := s.get(path); !strings.Contains(body, "still being counted") {
			return body
		}
	}
}

func TestEveryRouteHasARule(t *testing.T) {
	t.Parallel()
	s := newSite(t, 20)
	reads := append(strings.Fields("failures replay event timers outbox consumers reconciliation retention jobs audit console.css console.js history.js icon.svg"), "")
	changes := strings.Fields(`dlq-set-aside dlq-replay dlq-retry dlq-resume dlq-correct dlq-discard dlq-assign outbox-pause outbox-resume outbox-confirm
		outbox-retry outbox-skip outbox-discard reconcile-repair reconcile-explain job-stop job-cancel consumer-pause consumer-resume timers-cancel calls-record`)
	require.ElementsMatch(t, slices.Concat(reads, changes, []string{"payloads", "search"}), console.Routes(s.handler), "decide here who may use each route")
	const form = "confirm=2&reason=why&to=bob&name=orders"
	for _, name := range console.Routes(s.handler) {
		for _, role := range []console.Role{"", "admin"} {
			require.Equal(t, http.StatusForbidden, s.send(role, name, "").Code, name)
		}
	}
	for _, name := range reads {
		response := s.send(console.Viewer, name, "")
		require.Contains(t, []int{http.StatusOK, http.StatusNotFound}, response.Code, "%s: %s", name, response.Body)
		require.Regexp(t, `^default-src 'none'; script-src 'self';.*frame-ancestors 'none'$`, response.Header().Get("Content-Security-Policy"))
		s.expect(http.StatusMethodNotAllowed, name, form)
	}
	for _, name := range changes {
		for _, response := range []*httptest.ResponseRecorder{
			s.send(console.Viewer, name, ""), s.send(console.Viewer, name, form),
			s.send(console.Operator, name, form, "Sec-Fetch-Site", "same-site"), s.send(console.Operator, name, form, "Origin", "https://other.example"),
		} {
			require.Equal(t, http.StatusForbidden, response.Code, name)
		}
		require.Contains(t, []int{http.StatusOK, http.StatusConflict}, s.send(console.Operator, name+"?"+form, "").Code, name)
	}
	require.Equal(t, "0", s.value("select count(*) from millrace.audit"))

	// A posted search has the privileges of its link, also behind a proxy that changes the Host header.
	require.Contains(t, s.send(console.Viewer, "search", "q=00000007", "Origin", "http://proxy.example").Body.String(), "e00000007")
	require.NotContains(t, s.send(console.Viewer, "search", "q=key-7").Body.String(), "e00000007")
	for _, filter := range []string{"key=key-7", "q=7&tenant=acme"} {
		require.Equal(t, http.StatusForbidden, s.send(console.Viewer, "search", filter).Code, filter)
	}

	s.serve(s.db, console.Config{FrameAncestors: []string{"https://admin.example"}})
	require.Contains(t, s.send(console.Viewer, "audit", "").Header().Get("Content-Security-Policy"), "frame-ancestors https://admin.example")
}

func TestChartsAgreeWithTheTables(t *testing.T) {
	t.Parallel()
	s := newSite(t, 500)
	body := s.counted("?hours=24")
	from := regexp.MustCompile(`(?s)<h2>Activity.*?class="axis"><small><time datetime="([^"]*)"`).FindStringSubmatch(body)[1]
	for name, rows := range map[string]string{"written": "outbox where true", "handled": "inbox where state = 'done'", "failed": "inbox where state = 'dead'"} {
		require.Contains(t, body, `aria-label="`+s.value("select count(*) from millrace."+rows+" and created_at >= '"+from+"'")+" "+name)
	}
}

func TestAChangeNeedsAReasonAndThePreviewedCount(t *testing.T) {
	t.Parallel()
	s := newSite(t, 80)
	require.Contains(t, s.get("failures?group=f10"), "<b>2</b>")
	require.NotContains(t, s.get("failures?group=f10"), "f20")
	require.Contains(t, s.get("dlq-discard"), "millrace dlq discard --since 1970-01-01 --confirm 8")
	require.Regexp(t, `millrace dlq discard --group f10 --confirm 2:\w+ --reason REASON`, s.get("dlq-discard?group=f10"))
	require.Contains(t, s.expect(http.StatusConflict, "dlq-discard?group=f10", "confirm=2&reason=+"), "Give a reason")
	for _, action := range []string{"dlq-discard", "dlq-replay"} {
		require.Contains(t, s.expect(http.StatusConflict, action+"?group=f10", "confirm=1&reason=why"), "differ from your preview")
	}
	require.Equal(t, "0", s.value("select count(*) from millrace.audit"))
	require.Contains(t, s.get("failures"), "e00000080")
	s.expect(http.StatusSeeOther, "dlq-discard?group=f10", "confirm=2&reason=why")
	require.NotContains(t, s.get("failures"), "e00000080")
	require.Equal(t, "6", s.value("select count(*) from millrace.inbox where state = 'dead'"))
}

func TestACorrectionIsCheckedAndPublishedOnce(t *testing.T) {
	t.Parallel()
	s := newSite(t, 20)
	const path, confirmed = "dlq-correct?consumer=billing&event=e00000010", "confirm=1&reason=why&version=next&payload="
	require.Contains(t, s.expect(http.StatusConflict, path, confirmed+"{%0D%0Aoops}"), "Fix line 2")
	require.Contains(t, s.expect(http.StatusConflict, path, confirmed+`{+"note":+"`+strings.Repeat("x", 100)+`"}`), "replay it instead")
	s.expect(http.StatusSeeOther, path, confirmed+`{"n":+12345678901234567890}`)
	s.expect(http.StatusConflict, path, confirmed+`{"n":+12345678901234567890}`)
	s.exec(`update millrace.inbox set payload = '\x00ff' where event_id = 'e00000020'`)
	s.expect(http.StatusSeeOther, "dlq-correct?consumer=billing&event=e00000020", confirmed+"AA0K")
	require.Equal(t, "{\"n\":12345678901234567890} \\000\r\n",
		s.value("select string_agg(encode(payload, 'escape'), ' ' order by position) from millrace.outbox where position > 20"))
}

func TestAPassedEventIsSentOnlyWithAnOverride(t *testing.T) {
	t.Parallel()
	s := newSite(t, 0)
	topic, connection := testkit.Topic(t, 1), kafka.Connection{Brokers: testkit.Kafka(t)}
	testkit.Exec(t, s.db, `insert into millrace.outbox (event_id, topic, partition_key, payload) values ('old', $1, 'k', ''), ('new', $1, 'k', '')`, topic)
	s.exec(`insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version)
		select shard, position >> 10, array[position], '{0}', array[position], '{1}', 1 from millrace.outbox`)
	l, err := ledger.New(s.db, ledger.Config{Connection: connection}, nil)
	require.NoError(t, err)
	_, err = l.Run(t.Context())
	require.NoError(t, err)
	publisher, err := kafka.NewPublisher(kafka.PublisherConfig{Connection: connection}, nil)
	require.NoError(t, err)
	defer publisher.Close()
	client, err := admin.New(s.db, admin.Config{}, nil)
	require.NoError(t, err)
	_, err = client.Repair(publisher, admin.RepairRequest{EventIDs: []string{"new"}}).Apply(t.Context(), admin.Any, inbox.By{Actor: "ann", Reason: "why"})
	require.NoError(t, err)

	s.serve(s.db, console.Config{Publisher: publisher})
	require.Regexp(t, `(?s)old \(passed by new\).*override=1">Include events that a newer one`, s.get("reconcile-repair"))
	require.Contains(t, s.get("reconcile-repair?override=1"), "--override")
	s.expect(http.StatusSeeOther, "reconcile-repair?override=1", "confirm=1&reason=why")
	require.Len(t, testkit.ReadTopic(t, topic), 2)
}

func TestMissingEventsAreExplainedOrSentAgain(t *testing.T) {
	t.Parallel()
	s := newSite(t, 3)
	topic, connection := testkit.Topic(t, 1), kafka.Connection{Brokers: testkit.Kafka(t)}
	s.exec("delete from millrace.inbox; update millrace.outbox set topic = '" + topic + "'")
	l, err := ledger.New(s.db, ledger.Config{Connection: connection}, nil)
	require.NoError(t, err)
	report, err := l.Run(t.Context())
	require.NoError(t, err)
	require.Contains(t, s.get(""), "3 open findings")
	s.expect(http.StatusSeeOther, "reconcile-explain?kind=missing_in_topic&subject="+url.QueryEscape(report.Anomalies[0].Subject), "confirm=1&reason=why")
	require.Contains(t, s.get("reconciliation"), "2 open findings")
	require.Contains(t, s.get("reconcile-repair"), "has no publisher")
	require.Contains(t, s.get("retention"), "can count only the outbox")

	publisher, err := kafka.NewPublisher(kafka.PublisherConfig{Connection: connection}, nil)
	require.NoError(t, err)
	defer publisher.Close()
	s.serve(s.db, console.Config{Publisher: publisher})
	s.expect(http.StatusSeeOther, "reconcile-repair", "confirm=2&reason=why")
	require.Len(t, testkit.ReadTopic(t, topic), 2)

	require.Contains(t, s.get("reconciliation"), `reconcile-explain?kind=missing_in_topic"`)
	require.Contains(t, s.get("reconcile-explain?kind=missing_in_topic"), "--confirm 2")
	s.expect(http.StatusConflict, "reconcile-explain?kind=missing_in_topic", "confirm=3&reason=why")
	s.expect(http.StatusSeeOther, "reconcile-explain?kind=missing_in_topic", "confirm=2&reason=why")
	require.NotContains(t, s.get("reconciliation"), "reconcile-explain")
}

func TestEventsThatWereNotReceivedNameTheirRefill(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1)
	s.exec("delete from millrace.inbox; update millrace.outbox_receipt_batch set kafka_partitions = '{-1}', kafka_offsets = '{-1}', sent_at = now() - interval '2 hours'")
	topic := s.value("select topic from millrace.outbox")
	l, err := ledger.New(s.db, ledger.Config{OtherBroker: true, Consumers: []ledger.Consumer{{Name: "mail", Topics: []string{topic}}}}, nil)
	require.NoError(t, err)
	_, err = l.Run(t.Context())
	require.NoError(t, err)
	require.Contains(t, s.get("reconciliation"), "refill --not-received --consumer mail --topic "+topic)
}
