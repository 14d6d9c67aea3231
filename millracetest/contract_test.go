package millracetest_test

import (
	"encoding/json"
	"encoding/json/jsontext"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/millracetest"
)

// breach returns what Contract says of a T in this version, which has an upcaster from each of the listed versions.
func breach[T any](version int, upcasters ...int) string {
	declared := handlers.Event[T]{Topic: "orders", Type: "../order.paid", Version: version, Upcasters: map[int]func([]byte) ([]byte, error){}}
	for _, from := range upcasters {
		declared.Upcasters[from] = func(payload []byte) ([]byte, error) { return payload, nil }
	}
	var f failing
	millracetest.Contract(&f, declared)
	return f.said
}

func TestContractFailsWhenAFieldIsLostOrRetypedWithoutANewVersion(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("CI", "")
	type line struct {
		Cents int `json:"cents"`
		Parts []line
	}
	type common struct{ At time.Time }
	type first struct {
		common
		Lines []line
		Note  string `json:"-"`
	}
	type sameOnTheWire struct {
		At    *time.Time
		Items [2]*line `json:"Lines"`
	}
	type grown struct {
		first
		Coupon string
	}
	type retyped struct {
		At    int64
		Lines []struct {
			Cents int `json:"cents,string"`
		}
	}
	require.Empty(t, breach[first](1))
	require.Empty(t, breach[sameOnTheWire](1))
	require.Empty(t, breach[grown](1))
	require.Contains(t, breach[first](1), "field $.Coupon is gone: undo that, or set Version to 2")
	said := breach[retyped](1)
	for _, want := range []string{"$.At was time.Time and is integer", "$.Lines[].cents was integer and is integer in a string", "$.Lines[].Parts is gone"} {
		require.Contains(t, said, want)
	}
	require.Contains(t, breach[retyped](2), "Upcasters[1] is missing")
	require.Empty(t, breach[retyped](2, 1))
	require.Contains(t, breach[grown](1), "has version 2")

	t.Setenv("CI", "true")
	require.Empty(t, breach[retyped](2, 1))
	require.Contains(t, breach[first](3, 1, 2), "commit the file")
	require.NoError(t, os.WriteFile("testdata/contracts/..%2Forder.paid.json", []byte("<<<<<<<"), 0o600))
	require.Contains(t, breach[retyped](2, 1), "is damaged")
}

// money is a number on the wire.
type money struct{ Cents int64 }

func (m money) MarshalJSONTo(e *jsontext.Encoder) error { return e.WriteToken(jsontext.Int(m.Cents)) }

func TestContractFollowsTheMethodsAndTagsOfJSON(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("CI", "")
	type address struct{ City string }
	type first struct {
		Total   money
		Address address `json:",embed"`
	}
	type flat struct {
		Total money
		City  string
	}
	type nested struct {
		Total   struct{ Cents int64 }
		Address address
	}
	require.Empty(t, breach[first](1))
	require.Empty(t, breach[flat](1))
	require.Contains(t, breach[nested](1), "field $.City is gone; field $.Total was millracetest_test.money and is object")
}

func TestAContractIsTheSameInEachVersionOfGo(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("CI", "true")
	require.NoError(t, os.MkdirAll("testdata/contracts", 0o700))
	for _, name := range []string{"json.RawMessage", "jsontext.Value"} {
		require.NoError(t, os.WriteFile("testdata/contracts/..%2Forder.paid.json", []byte(`{"1": {"$": "object", "$.Body": "`+name+`"}}`), 0o600))
		require.Empty(t, breach[struct{ Body json.RawMessage }](1))
	}
}

func TestContractKnowsProtobufFieldsByNumber(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("CI", "")
	require.Empty(t, breach[*wrapperspb.StringValue](1))
	require.Contains(t, breach[*wrapperspb.Int64Value](1), "$.1 was string and is int64")
	require.Empty(t, breach[*structpb.Value](2, 1), "it contains itself")
}
