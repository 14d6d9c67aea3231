package console_test

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestAPieceOfJSONIsFoundWithAnyIndentation(t *testing.T) {
	t.Parallel()
	s := newSite(t, 10)
	testkit.Exec(t, s.db, "update millrace.outbox set payload = $1 where position = 1", []byte(`{"name":"Doe, \"J\": x","sizes":[1,2],"ok":true}`))
	testkit.Exec(t, s.db, "update millrace.inbox set payload = $1 where state = 'dead'", []byte(`{"name": "Doe, \"J\": x", "sizes": [1, 2], "ok": true}`))
	for text, events := range map[string]int{
		`"name": "Doe, \"J\": x"`: 2, `name": "Doe, `: 2, `  "sizes": [    1,    2  ],  "ok": true`: 2, `: x",   "sizes"`: 2, `"ok":true`: 2,
		`"name": "Doe,\"J`: 0, `Doe,  `: 0, `[1 2]`: 0, `"ok": false`: 0, `" "`: 0,
	} {
		require.Equal(t, events, strings.Count(s.expect(http.StatusOK, "payloads", "contains="+url.QueryEscape(text)), `class="id"`), text)
	}
}
