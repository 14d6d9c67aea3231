package console_test

import (
	"cmp"
	"database/sql"
	"html"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/console"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

// site is a console on a day of events. It has only the operator's privileges in the database.
type site struct {
	t       *testing.T
	db      *sql.DB
	dsn     string
	handler http.Handler
}

func byHeader(r *http.Request) console.User {
	return console.User{Name: "ann", Role: console.Role(r.Header.Get("Role"))}
}

func newSite(t *testing.T, events int) *site {
	t.Helper()
	s := &site{t: t}
	s.db, s.dsn = testkit.MigratedDatabase(t)
	s.fill(events)
	s.serve(testkit.Open(t, "postgres", testkit.As(t, s.dsn, migrations.Operator)), console.Config{HidePayloads: true})
	return s
}

func (s *site) fill(events int) {
	day, err := os.ReadFile("testdata/day.sql")
	require.NoError(s.t, err)
	s.exec(strings.ReplaceAll(string(day), "EVENTS", strconv.Itoa(events)))
}

func (s *site) serve(db *sql.DB, c console.Config) {
	var err error
	c.Authorize = byHeader
	s.handler, err = console.New(db, c)
	require.NoError(s.t, err)
}

func (s *site) exec(statement string) {
	s.t.Helper()
	testkit.Exec(s.t, s.db, statement)
}

func (s *site) value(statement string) string {
	s.t.Helper()
	return testkit.Scan[string](s.t, s.db, statement)
}

// send posts the form, or gets the page if the form is empty. If an operator's form confirms only a count, it gets the digest of a
// current preview, as in a browser.
func (s *site) send(role console.Role, path, form string, header ...string) *httptest.ResponseRecorder {
	if role == console.Operator && strings.Contains(form, "confirm=") && !strings.Contains(form, "previewed=") {
		preview := s.send(role, path, strings.Replace(form, "confirm=", "unconfirmed=", 1)).Body.String()
		if digest := previewedField.FindStringSubmatch(preview); digest != nil {
			form += "&previewed=" + digest[1]
		}
	}
	request := httptest.NewRequest(http.MethodGet, "/"+strings.TrimPrefix(path, "./"), strings.NewReader(form))
	if form != "" {
		request.Method = http.MethodPost
	}
	for pair := range slices.Chunk(append(header, "Role", string(role), "Content-Type", "application/x-www-form-urlencoded"), 2) {
		request.Header.Set(pair[0], pair[1])
	}
	response := httptest.NewRecorder()
	s.handler.ServeHTTP(response, request)
	return response
}

func (s *site) expect(status int, path, form string) string {
	s.t.Helper()
	response := s.send(console.Operator, path, form)
	_, body, _ := strings.Cut(html.UnescapeString(response.Body.String()), "<main")
	require.Equal(s.t, status, response.Code, "%s: %s", path, cmp.Or(body, response.Body.String()))
	return body
}

func (s *site) get(path string) string {
	s.t.Helper()
	return s.expect(http.StatusOK, path, "")
}

var previewedField = regexp.MustCompile(`name="previewed" value="([^"]*)"`)

var nextLink = regexp.MustCompile(`rel="next" href="([^"]*)"`)

// pages returns a page and all pages after it.
func (s *site) pages(path string) string {
	body := s.get(path)
	for _, next := range nextLink.FindAllStringSubmatch(body, -1) {
		body += s.pages(next[1])
	}
	return body
}

func TestNewNamesEveryMistake(t *testing.T) {
	_, err := console.New(nil, console.Config{Schema: "A B", FrameAncestors: []string{"*"}})
	for _, field := range []string{"database", "Authorize", "Schema", "FrameAncestors"} {
		require.ErrorContains(t, err, field)
	}
}

const quarantine = `delete from millrace.outbox_receipt_batch where 1 = any(positions);
	insert into millrace.outbox_parked (shard, position, event_id, topic, partition_key, state, blocks)
	select shard, position, event_id, topic, partition_key, 'quarantined', true from millrace.outbox where position = 1`

func TestContentsCanBeHiddenFromViewers(t *testing.T) {
	t.Parallel()
	s := newSite(t, 20)
	s.exec(quarantine)
	const contents = `xxxxx|key-1|00f067aa`
	for path, secret := range map[string]string{
		"event?id=e00000010": contents, "event?id=e00000001": contents, "failures": contents, "outbox": contents, "search?q=key-10": "e00000010",
	} {
		require.Regexp(t, secret, s.get(path)) // the viewer gets the same shared reading
		response := s.send(console.Viewer, path, "")
		require.Equal(t, http.StatusOK, response.Code)
		require.NotRegexp(t, secret, response.Body.String(), path)
	}
}

func TestSearchByIDAggregateKeyAndTrace(t *testing.T) {
	t.Parallel()
	s := newSite(t, 20)
	s.serve(testkit.Open(t, "pgx", s.dsn), console.Config{})
	trace := s.value("select md5('7')")
	for _, text := range []string{"+00000007+", "order/00000007", "key-7", strings.ToUpper(trace), "00-" + trace + "-00f067aa0ba902b7-01"} {
		require.Regexp(t, `(?s)1 event for.*e00000007.*done in billing`, s.get("search?q="+text))
	}
	require.Equal(t, "./event?id=e00000007", s.send(console.Viewer, "search?q=e00000007%0A", "").Header().Get("Location"))
	s.exec("delete from millrace.outbox where position = 10")
	require.Contains(t, s.get("search?q=key-10"), "dead in billing")
	require.Contains(t, s.get("event?id=e00000010"), "xxxxx")
	for _, path := range []string{"search?q=%00", "search?q=%ff", "audit?after=x", "failures?after=x", "failures?state=x", "?hours=2"} {
		s.expect(http.StatusBadRequest, path, "")
	}
}

func TestALineEndsInDoneAlthoughTheReceiptCameLater(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1)
	s.exec("update millrace.outbox_receipt_batch set sent_at = sent_at + interval '1 second'")
	require.Regexp(t, `(?s)<b>written.*<b>sent.*<b>done`, s.get("event?id=e00000001"))
}

func TestListsContinueWithoutGaps(t *testing.T) {
	t.Parallel()
	s := newSite(t, 600)
	s.exec("update millrace.outbox set partition_key = 'hot' where position <= 120")
	require.Equal(t, 60, strings.Count(s.pages("failures?consumer=billing"), `class="id"`))
	require.Equal(t, 120, strings.Count(s.pages("search?q=hot"), `class="id"`))
}

func TestEachChangeIsAuditedUnderTheUser(t *testing.T) {
	t.Parallel()
	s := newSite(t, 20)
	s.exec(quarantine + "; insert into millrace.outbox_topic values ('orders', 3)")
	for n, c := range []struct{ path, form, command, action string }{
		{"dlq-assign?consumer=billing&event=e00000010", "to=team+a", "dlq assign --owner 'team a' --consumer billing --reason REASON e00000010", "inbox.assign"},
		{"outbox-pause", "name=order/a+b", "outbox pause --aggregate 'order/a b'", "outbox.pause"},
		{"outbox-resume?type=order&id=a+b", "", "outbox resume --aggregate 'order/a b'", "outbox.resume"},
		{"outbox-confirm?topic=orders", "partitions=6", "outbox confirm --topic orders --partitions 6", "outbox.confirm"},
		{"outbox-retry?state=quarantined", "", "outbox retry --state quarantined --confirm 1", "outbox.retry"},
		{"outbox-skip?event=e00000001", "", "outbox skip --reason REASON e00000001", "outbox.skip"},
		{"outbox-discard?event=e00000001", "", "outbox discard --reason REASON e00000001", "outbox.discard"},
	} {
		require.Contains(t, s.expect(http.StatusOK, c.path, c.form), "millrace "+c.command)
		require.Equal(t, strconv.Itoa(n), s.value("select count(*) from millrace.audit"))
		s.expect(http.StatusSeeOther, c.path, c.form+"&confirm=1&reason=why")
		require.Equal(t, "ann why "+c.action, s.value("select concat_ws(' ', actor, reason, action) from millrace.audit order by id desc limit 1"))
	}
}

func TestRetentionIsCountedAndNothingDeleted(t *testing.T) {
	t.Parallel()
	s := newSite(t, 20)
	s.exec("insert into millrace.audit (at, actor, action, subject, reason) values (now() - interval '2 years', '', '', '', '')")
	s.serve(s.db, console.Config{})
	require.Contains(t, s.get("retention"), `<td>audit<td class="number">1`)
	require.Equal(t, "1", s.value("select count(*) from millrace.audit"))
}
