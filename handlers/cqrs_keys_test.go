package handlers_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/stretchr/testify/assert"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
)

func TestAMarshalerTakesTheKeyFromItsValue(t *testing.T) {
	type object = map[string]any
	byMethod := handlers.CQRSKey(cqrs.ProtoMarshaler{}, interface{ GetValue() string }.GetValue)
	byType := handlers.CQRSKey(cqrs.JSONMarshaler{}, func(r receipt) string { return r.Account })
	byField := handlers.CQRSKeyField(cqrs.JSONMarshaler{}, "trip", "order")
	for name, c := range map[string]struct {
		marshaler    cqrs.CommandEventMarshaler
		value        any
		key, refusal string
	}{
		"a method":            {byMethod, wrapperspb.String("ann"), "ann", ""},
		"without that method": {byMethod, wrapperspb.Int32(7), "", "*wrapperspb.Int32Value has no key"},
		"a value":             {byType, receipt{"ann"}, "ann", ""},
		"a pointer":           {byType, &receipt{"ann"}, "ann", ""},
		"a nil pointer":       {byType, (*receipt)(nil), "", "has no key"},
		"an empty key":        {byType, receipt{}, "", ""},
		"the first field":     {byField, object{"order": "b", "trip": "<a>"}, "<a>", ""},
		"after an empty one":  {byField, object{"order": "b", "trip": ""}, "b", ""},
		"a large number":      {byField, object{"order": int64(1<<62 + 1)}, "4611686018427387905", ""},
		"only null":           {byField, object{"trip": nil}, "", ""},
		"a misspelt field":    {byField, object{"Trip": "a"}, "", `none of the fields ["trip" "order"]`},
		"an object as key":    {byField, object{"trip": object{}}, "", "no string or number"},
		"no object":           {byField, []string{"a"}, "", "no JSON object"},
	} {
		msg, err := c.marshaler.Marshal(c.value)
		if c.refusal != "" {
			assert.ErrorContains(t, err, c.refusal, name)
		} else if assert.NoError(t, err, name) {
			key, keyed := msg.Metadata[event.PartitionKeyKey]
			assert.Equal(t, c.key, key, name)
			assert.Equal(t, c.key != "", keyed, name)
		}
	}
}
