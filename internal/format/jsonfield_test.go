package format_test

import (
	"encoding/json"
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/format/jsonfield"
)

// The test asks encoding/json itself, so it notices a change in Go.
func TestAFieldIsReadAsJSONReadsIt(t *testing.T) {
	type inner struct{ Inner int }
	values := []any{1, new(1), true, []int{1}, inner{1}, &inner{1}, map[string]int{"Inner": 1}, map[int]int{1: 1}, json.RawMessage(`{"Inner":1}`)}
	tags := []string{"", "a", "a.b c", "-", "-,", "'-'", "'a,b'", "a'b", "a.b'", "1'", ",string", ",embed", ",omitzero,embed", "a,embed", ",inline", ",format:unix"}
	for _, value := range values {
		for _, tag := range tags {
			field := reflect.StructField{Name: "X", Type: reflect.TypeOf(value), Tag: reflect.StructTag(`json:"` + tag + `"`)}
			object := reflect.New(reflect.StructOf([]reflect.StructField{field})).Elem()
			object.Field(0).Set(reflect.ValueOf(value))
			got, err := json.Marshal(object.Interface())
			alone, aloneErr := json.Marshal(value)
			require.NoError(t, aloneErr)

			f := jsonfield.Of(field)
			require.Equal(t, err != nil, f.Refused, "%T %s", value, tag)
			want := `{"` + f.Name + `":` + string(alone) + `}`
			switch {
			case f.Refused:
				continue
			case f.Omitted:
				want = "{}"
			case f.Embedded:
				want = string(alone)
			case f.Quoted:
				want = `{"` + f.Name + `":"` + string(alone) + `"}`
			}
			require.JSONEq(t, want, string(got), "%T %s", value, tag)
		}
	}
}
