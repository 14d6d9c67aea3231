package publish

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/cmd/app/internal/input"
)

func TestDerivedIDsNeverChange(t *testing.T) {
	line := []byte(`{"event_type":"a","payload":{"b":[1.50,"\u00fc",null],"a":true}}`)
	e, err := parse(input.Record{Text: line}, 1000)
	require.NoError(t, err)
	require.Equal(t, "802697c1-f1ca-5f69-95e4-894b7c4df907", unnamedID("orders", e.digest, 1))
	require.Equal(t, "58989628-4bc1-561d-8bef-722aba307d30", derivedID("orders", "march", e.digest, 1))
}

func TestPayloadsAreEqualOnlyIfTheyMeanTheSame(t *testing.T) {
	groups := [][]string{
		{`150`, `150.0`, `1.5E+2`}, {`-150`}, {`15`}, {`0.015`, `15e-3`}, {`"150"`}, {`9007199254740992`}, {`9007199254740993`},
		{`{"a":1,"b":"ü"}`, `{ "b": "\u00fc", "\u0061": 1 }`}, {`{"a":1,"a":2}`}, {`{"a":2,"a":1}`}, {`{"a":2}`},
		{`[1,2]`}, {`[2,1]`}, {`[[1],2]`}, {`"\ud800"`}, {`"\ud801"`}, {`[]`}, {`{}`}, {`true`}, {`false`},
	}
	for i, group := range groups {
		for j, other := range groups {
			for _, payload := range other {
				require.Equal(t, i == j, samePayload([]byte(group[0]), []byte(payload)), "%s and %s", group[0], payload)
			}
		}
	}
}

func FuzzParseLine(f *testing.F) {
	f.Add([]byte(`{"event_id": "1", "payload": {"a": [1e3, "\n"]}, "metadata": {"x": "y"}, "deliver_at": "2030-01-31"}`))
	f.Add([]byte(`{"payload": null, "metadata": {"x": 1}}`))
	f.Add([]byte(`{"topic": "t", "headers": {"a": {"base64": "eA=="}, "b": null}, "key_base64": "eA==", "payload_base64": "ew=="}`))
	f.Add([]byte(`{"topic": "t", "headers": null, "time": "", "key": "k", "payload": [1], "raw_base64": "WyAxXQ=="}`))
	f.Add([]byte("\x00"))
	f.Fuzz(func(t *testing.T, line []byte) {
		if e, err := parse(input.Record{Text: line}, 1<<20); err == nil {
			var compact bytes.Buffer
			require.NoError(t, json.Compact(&compact, line))
			again, err := parse(input.Record{Text: compact.Bytes()}, 1<<20)
			require.NoError(t, err)
			require.Equal(t, e.digest, again.digest)
		}
	})
}
