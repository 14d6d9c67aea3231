package console_test

import (
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/console"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestAPieceOfJSONIsFoundWithAnyIndentation(t *testing.T) {
	t.Parallel()
	s := newSite(t, 10)
	testkit.Exec(t, s.db, "update millrace.outbox set payload = $1 where position = 1", []byte(`{"name":"Doe, \"J\": x","sizes":[1,2],"ok":true}`))
	testkit.Exec(t, s.db, "update millrace.inbox set payload = $1 where state = 'dead'", []byte(`{"name": "Doe, \"J\": x", "sizes": [1, 2], "ok": true}`))
	for text, events := range map[string]int{
		`"name": "Doe, \"J\": x"`: 2, `name": "Doe, `: 2, `  "sizes": [    1,    2  ],  "ok": true`: 2, `: x",   "sizes"`: 2, `"ok":true`: 2,
		`"name": "Doe,\"J`: 0, `[1 2]`: 0, `"ok": false`: 0, `" "`: 0,
	} {
		require.Equal(t, events, strings.Count(s.expect(http.StatusOK, "payloads", "contains="+url.QueryEscape(text)), `class="id"`), text)
	}
}

var shownPayload = regexp.MustCompile(`(?s)<h3>Payload.*?<code>(.*?)</code>`)

func TestEachLineOfAShownPayloadIsFound(t *testing.T) {
	t.Parallel()
	s := newSite(t, 3)
	finds := func(text string) bool {
		return strings.Contains(s.expect(http.StatusOK, "payloads", "contains="+url.QueryEscape(text)), "e00000001")
	}
	for _, payload := range []string{
		"{\r\n\t\"a\" : [ 170 , 2 ] ,\n\"b\" : { } , \"c\":\"é 100%_\\\\ \\r \u202e\"}\n",
		"id;name \r\n170;\xff\x00 (a|b)*\r\n",
	} {
		testkit.Exec(t, s.db, "update millrace.outbox set payload = $1 where position = 1", []byte(payload))
		console.Forget(s.handler)
		shown := shownPayload.FindStringSubmatch(s.get("event?id=e00000001"))[1]
		require.True(t, finds(strings.ReplaceAll(shown, "\n", " ")), "pasted: %s", shown)
		for line := range strings.Lines(shown) {
			require.True(t, finds(line), line)
		}
		for text, found := range map[string]bool{"170 ": true, "17": true, "17 ": false, " 70": false, "1 70": false, "1_0": false, "1%0": false, "1.0 ": false} {
			require.Equal(t, found, finds(text), text)
		}
	}
}

func TestALongPayloadIsFoundByItsWholeText(t *testing.T) {
	t.Parallel()
	s := newSite(t, 3)
	list := strings.Repeat(`"item",`, 2000)
	testkit.Exec(t, s.db, "update millrace.outbox set payload = $1 where position = 1", []byte("["+list+"1]"))
	testkit.Exec(t, s.db, "update millrace.outbox set payload = $1 where position = 2", []byte("["+list+"2]"))
	shown := shownPayload.FindStringSubmatch(s.get("event?id=e00000001"))[1]
	require.Regexp(t, `(?s)1 event with.*e00000001`, s.expect(http.StatusOK, "payloads", "contains="+url.QueryEscape(shown)))
}

func TestAnErrorOfSeveralLinesIsFoundAsItIsPasted(t *testing.T) {
	t.Parallel()
	s := newSite(t, 20)
	s.exec(`update millrace.inbox set last_error = E'no price\nno stock' where event_id = 'e00000010'`)
	require.Equal(t, 1, strings.Count(s.get("failures?error=no+price+no+stock"), `class="id"`))
}
