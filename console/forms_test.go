package console_test

import (
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/console"
)

func TestAnEditAfterThePreviewGetsAPreviewOfItsOwn(t *testing.T) {
	t.Parallel()
	s := newSite(t, 10)
	s.exec("update millrace.inbox set payload = 'price=1' where state = 'dead'")
	const path = "dlq-correct?consumer=billing&event=e00000010"
	preview := s.expect(http.StatusOK, path, "payload=price%3D2&version=9")
	require.Regexp(t, `(?s)id="original".*price=1.*id="published".*price=2`, preview)

	const edited = "&payload=price%3D3&version=9"
	s.expect(http.StatusOK, path, confirmation(preview)+edited+"&again=1")
	preview = s.expect(http.StatusConflict, path, confirmation(preview)+edited)
	require.Regexp(t, `(?s)you have edited the form.*id="published".*price=3`, preview)
	require.Equal(t, "0", s.value("select count(*) from millrace.audit"))
	s.expect(http.StatusSeeOther, path, confirmation(preview)+edited)
	require.Equal(t, "price=3", s.value("select convert_from(payload, 'UTF8') from millrace.outbox order by position desc limit 1"))
}

func TestAPreviewNamesItsFilters(t *testing.T) {
	t.Parallel()
	s := newSite(t, 20)
	require.Contains(t, s.get("dlq-discard"), "No filter is set")
	require.Contains(t, s.get("dlq-discard?consumer=billing&error=10"), "all events that match: consumer billing, error contains 10.")
	require.NotContains(t, s.get("dlq-discard?consumer=billing&event=e00000010"), `id="selected"`)
	require.Contains(t, s.get("failures?class=unheard"), `<option value="unheard" selected>`)
}

func TestAnErrorKeepsItsForm(t *testing.T) {
	t.Parallel()
	s := newSite(t, 20)
	for _, c := range []struct{ path, form, kept string }{
		{"failures?until=soon&error=customer&consumer=billing", "", `value="billing" selected.*name="error" value="customer".*name="until" value="soon"`},
		{"audit?until=soon&actor=bob", "", `name="actor" value="bob".*name="until" value="soon"`},
		{"payloads", "contains=4711&since=soon", `name="contains" value="4711".*name="since" value="soon"`},
		{"search?q=a&type=paid&after=x", "", `name="type" value="paid"`},
	} {
		require.Regexp(t, `(?s)role="alert".*`+c.kept, s.expect(http.StatusBadRequest, c.path, c.form))
	}
	example := regexp.MustCompile(`name="until".*title=".*such as ([^"]*)"`).FindStringSubmatch(s.get("audit"))[1]
	s.get("audit?until=" + url.QueryEscape(example))
}

func TestSeveralListsTheEventsOfOneChange(t *testing.T) {
	t.Parallel()
	s := newSite(t, 50)
	s.expect(http.StatusSeeOther, "dlq-discard?tick=billing/e00000010&tick=billing/e00000020", "confirm=2&reason=why")
	s.expect(http.StatusSeeOther, "dlq-discard", "confirm=3&reason=why")
	links := regexp.MustCompile(`href="([^"]*)">several`).FindAllStringSubmatch(s.get("audit"), -1)
	require.Len(t, links, 2)
	require.Equal(t, 3, strings.Count(s.get(links[0][1]), `class="id"`))
	require.Equal(t, 2, strings.Count(s.get(links[1][1]), `class="id"`))
}

func TestTextsArePlainAndTrue(t *testing.T) {
	t.Parallel()
	s := newSite(t, 20)
	const raw = `(inbox|outbox|job|admin): `
	for path, form := range map[string]string{
		"dlq-correct?consumer=billing&event=unknown": "", "consumer-resume?consumer=billing": "", "job-stop?id=" + replayID: "", "outbox-resume?topic=orders": "",
	} {
		require.NotRegexp(t, raw, s.expect(http.StatusConflict, path, form))
	}
	require.NotRegexp(t, raw, s.expect(http.StatusNotFound, "replay?id="+replayID, ""))

	s.exec(replayOfTwo)
	s.expect(http.StatusSeeOther, "job-stop?id="+replayID, "confirm=1&reason=why")
	require.Contains(t, s.get("jobs"), "<small>by ann: why")

	page := s.send(console.Viewer, "retention", "").Body.String() // an operator's role cannot count all tables
	require.Regexp(t, `(?s)href="retention" aria-current.*The count is incomplete`, page)
	require.NotRegexp(t, "No old row has to stay|No row is ready", page)
}
