package input_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/cmd/app/internal/input"
	"github.com/millrace-go/millrace/examples/orders"
)

// read returns the field a of each record, and the errors of the others.
func read(t *testing.T, name string, source io.Reader) (values []string, refused error) {
	t.Helper()
	for records := input.NewRecords(name, source); ; {
		record, err := records.Next()
		if errors.Is(err, io.EOF) {
			return values, refused
		}
		require.NoError(t, err)
		fields, err := record.Fields()
		values, refused = append(values, string(fields["a"])), errors.Join(refused, err)
	}
}

func gzipped(t *testing.T, text string) string {
	t.Helper()
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	_, err := io.WriteString(w, text)
	require.NoError(t, errors.Join(err, w.Close()))
	return packed.String()
}

func TestEveryFormOfAFileGivesTheSameRecords(t *testing.T) {
	const one, two = `{"a": 1}`, `{"a": "]}\"\\"}`
	for _, file := range []string{
		one + "\n" + two + "\n", "\ufeff" + one + "\r\n\ufeff" + two + "\r\n\x1a", "\n# top\n" + one + "\n  // middle\n" + two,
		"[" + one + "," + two + "]", "[\r\n" + one + ",\r\n# page 2\r\n" + two + ",\r\n]\r\n", "[" + one + "]\n[]\n[ " + two + "]",
		"{\n  \"a\": 1\n}\n" + two, "\ufeff[" + one + "," + two + "]",
	} {
		values, refused := read(t, "events.json", iotest.OneByteReader(strings.NewReader(file)))
		require.NoError(t, refused, file)
		require.Equal(t, []string{"1", `"]}\"\\"`}, values, file)
	}
}

func TestARefusalNamesItsCause(t *testing.T) {
	for cause, file := range map[string]string{
		"not a JSON object": "id;payload\n", "CR alone": "# top\r{}\r{}", "not JSON at line 2, column 2": "\n{“a”: 1}",
		"not UTF-8 at line 1, column 8": "{\"a\": \"\xfc\"}", "not UTF-8 at line 1, column 9": "\ufeff{\"a\": \"b\xfc\"}",
		"ends inside": `[{"a": 1},`, "missing quote": "[{\"a: 1},\n{}]",
		"longer than": strings.Repeat("x", 17<<20), "depth": `{"a":` + strings.Repeat("[", 20_000),
	} {
		_, refused := read(t, "events.json", strings.NewReader(file))
		require.ErrorContains(t, refused, cause)
	}
}

func TestOnlyTheNameSaysThatAFileIsPacked(t *testing.T) {
	const lines = `{"a": 1}` + "\n" + `{"a": 2}` + "\n"
	packed := gzipped(t, "\ufeff"+lines)
	values, refused := read(t, "events.jsonl.GZ", strings.NewReader(packed))
	require.NoError(t, refused)
	require.Equal(t, []string{"1", "2"}, values)
	for cause, c := range map[string]struct{ name, content string }{
		"not a JSON object": {"-", packed},
		"unpacked: gzip":    {"plain.gz", lines},
		"unpacked: EOF":     {"empty.gz", ""},
		"is cut off":        {"cut.gz", packed[:len(packed)-4]},
	} {
		_, refused := read(t, c.name, strings.NewReader(c.content))
		require.ErrorContains(t, refused, cause)
	}
}

func TestOperationsAreReadAsSpreadsheetsWriteThem(t *testing.T) {
	got, err := input.Operations("", strings.NewReader(
		`[{"operation_id": "1", "Operation": "Pay", "order_id": "o", "expected_version": 1.0, "sku": null, "card_declined": "TRUE"}]`))
	require.NoError(t, err)
	require.Equal(t, []orders.Operation{{ID: "1", Kind: orders.Pay, OrderID: "o", ExpectedVersion: 1, CardDeclined: true}}, got)
	_, err = input.Operations("", strings.NewReader(`{"quantity": "two"}`))
	require.ErrorContains(t, err, `line 1: quantity is "two": write a whole number`)
}

func TestACorrectionOfBinaryDataKeepsItsBytes(t *testing.T) {
	file := []byte(gzipped(t, "{}"))
	payload, err := input.Correction([]byte(gzipped(t, "[]")), "mended.gz", file)
	require.NoError(t, err)
	require.Equal(t, file, payload)
	payload, err = input.Correction([]byte("[]"), "mended.gz", file)
	require.NoError(t, err)
	require.Equal(t, "{}", string(payload))
}

func TestASilentPipeDoesNotBlockAnInterrupt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		silent, w := io.Pipe()
		defer w.Close()
		ctx, interrupt := context.WithCancel(t.Context())
		defer interrupt()
		file, err := input.Open(ctx, "-", io.MultiReader(strings.NewReader("first"), silent))
		require.NoError(t, err)
		defer file.Close()
		time.AfterFunc(time.Second, interrupt)
		content, err := io.ReadAll(file)
		require.ErrorIs(t, err, context.Canceled)
		require.Equal(t, "first", string(content))
	})
}

func FuzzRecords(f *testing.F) {
	f.Add(`{"b": ["}\\", 1]}`)
	f.Add("[{},\n# a\n}]\"")
	f.Add(`{"operation": "pay", "operation_id": "1", "order_id": "o", "quantity": 1e2}`)
	f.Fuzz(func(t *testing.T, text string) {
		values, _ := read(t, "events.json", strings.NewReader(text))
		if operations, err := input.Operations("", strings.NewReader(text)); err == nil {
			require.Len(t, operations, len(values))
		}
		if file := `[{"a":` + text + `},{"a":2}]`; json.Valid([]byte(text)) && input.CheckJSON([]byte(file), 1) == nil {
			values, refused := read(t, "events.json", strings.NewReader(file))
			require.NoError(t, refused)
			require.Equal(t, []string{strings.TrimSpace(text), "2"}, values)
		}
	})
}

func TestHalfCharactersAreFound(t *testing.T) {
	for _, text := range []string{`"\ud800"`, `"\udfff"`, `"\ud83d\ud83d\ude00"`, `"\ude00\ud83d"`, `"a\\\ud800"`, `"\uD800x"`} {
		require.True(t, input.LoneSurrogate([]byte(text)), text)
	}
	for _, text := range []string{`""`, `"\u0041"`, `"\ud83d\ude00"`, `"\\ud800"`, `"\n\\\\ud800"`, "\"😀\"", "\"\xff\"", `{"a": 1, "a": 2}`} {
		require.False(t, input.LoneSurrogate([]byte(text)), text)
	}
}
