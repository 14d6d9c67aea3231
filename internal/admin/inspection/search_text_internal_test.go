package inspection

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func FuzzAPayloadHasEachOfItsShownLines(f *testing.F) {
	for _, payload := range []string{"{\r\n\t\"a\" : [ 1 , 2.5e3 , true ] ,\n\"b\":{ }}", `["a \"b\" , \\r", null]`, "a \r\nb\x00\xff(*", " "} {
		f.Add([]byte(payload))
	}
	f.Fuzz(func(t *testing.T, payload []byte) {
		var shown bytes.Buffer
		if json.Indent(&shown, payload, "", "  ") != nil {
			shown.Write(payload)
		}
		texts := []string{shown.String()}
		for line := range strings.Lines(shown.String()) {
			if strings.TrimSpace(line) != "" {
				texts = append(texts, line)
			}
		}
		for _, text := range texts {
			require.True(t, new(newWantedText(text)).in(payload), "%q in %q", text, payload)
		}
	})
}

func TestARecordOfKafkaLacksAnotherText(t *testing.T) {
	payload := []byte(`{"name" : "Doe, J", "sizes" : [170, 12], "note" : "a\\b"}`)
	for text, found := range map[string]bool{
		`"sizes": [ 170, 12 ]`: true, `"sizes":[170`: true, `17`: true, `17 `: false, ` 70,`: false, `[1 70`: false, `"Doe,J"`: false, `"sizes": [12`: false,
	} {
		require.Equal(t, found, new(newWantedText(text)).in(payload), text)
	}
}
