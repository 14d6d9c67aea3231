package inboxstore

// This file shows an operator what a correction changes in a payload. For example, {"price": 5} and {"price": 7, "note": "x"} have
// two differences: "/note" is added, and "/price" changes from 5 to 7.

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"maps"
	"reflect"
	"slices"
	"strconv"

	"github.com/millrace-go/millrace/admin/admintype"
)

// maxDifferences is how many differences a PayloadDiff lists.
const maxDifferences = 1000

// DiffPayloads compares two payloads. JSON numbers differ when they are written differently.
func DiffPayloads(old, changed []byte) admintype.PayloadDiff {
	d := admintype.PayloadDiff{OldBytes: len(old), NewBytes: len(changed), FirstByte: firstDifference(old, changed)}
	before, okBefore := decodeJSON(old)
	after, okAfter := decodeJSON(changed)
	if okBefore && okAfter {
		d.Differences = []admintype.PayloadDifference{}
		compareJSON(&d, "", before, after)
	}
	return d
}

// firstDifference returns the offset of the first byte that differs, or -1 if a and b are equal.
func firstDifference(a, b []byte) int {
	n := min(len(a), len(b))
	for i := range n {
		if a[i] != b[i] {
			return i
		}
	}
	if len(a) != len(b) {
		return n
	}
	return -1
}

func decodeJSON(payload []byte) (any, bool) {
	if !json.Valid(payload) {
		return nil, false
	}
	decoder := json.NewDecoder(bytes.NewReader(payload))
	decoder.UseNumber() // a float64 would hide a change in the last digits of a large id
	var value any
	err := decoder.Decode(&value)
	return value, err == nil
}

// absent marks a missing value, which differs from JSON's null.
type absent struct{}

// compareJSON adds the differences between two JSON values, which are at path in their documents. It descends into two objects or two
// arrays. Any other pair is one difference, unless the values are equal.
func compareJSON(d *admintype.PayloadDiff, path jsontext.Pointer, before, after any) {
	if len(d.Differences) == maxDifferences {
		return
	}
	switch old := before.(type) {
	case map[string]any:
		if changed, ok := after.(map[string]any); ok {
			for _, name := range fieldNames(old, changed) {
				compareJSON(d, path.AppendToken(name), field(old, name), field(changed, name))
			}
			return
		}
	case []any:
		if changed, ok := after.([]any); ok {
			for i := range max(len(old), len(changed)) {
				compareJSON(d, path.AppendToken(strconv.Itoa(i)), element(old, i), element(changed, i))
			}
			return
		}
	}
	if !reflect.DeepEqual(before, after) {
		d.Differences = append(d.Differences, admintype.PayloadDifference{Path: string(path), Old: encoded(before), New: encoded(after)})
	}
}

// fieldNames returns the names that occur in either object, sorted.
func fieldNames(old, changed map[string]any) []string {
	both := maps.Clone(old)
	maps.Copy(both, changed)
	return slices.Sorted(maps.Keys(both))
}

func field(object map[string]any, name string) any {
	if value, ok := object[name]; ok {
		return value
	}
	return absent{}
}

func element(list []any, i int) any {
	if i < len(list) {
		return list[i]
	}
	return absent{}
}

// encoded returns a value as JSON, or nil if it is absent.
func encoded(value any) json.RawMessage {
	if _, none := value.(absent); none {
		return nil
	}
	var buffer bytes.Buffer
	encoder := json.NewEncoder(&buffer)
	encoder.SetEscapeHTML(false)
	if encoder.Encode(value) != nil { // this cannot happen, because the value was decoded from JSON
		return nil
	}
	return bytes.TrimSuffix(buffer.Bytes(), []byte("\n"))
}
