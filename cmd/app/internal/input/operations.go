package input

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/millrace-go/millrace/examples/orders"
	"github.com/millrace-go/millrace/internal/format/usertext"
)

// Operations reads the demo's operations. It stops at the first mistake and names its line.
func Operations(name string, source io.Reader) ([]orders.Operation, error) {
	var operations []orders.Operation
	for records := NewRecords(name, source); ; {
		record, err := records.Next()
		if errors.Is(err, io.EOF) {
			return operations, nil
		}
		if err != nil {
			return nil, err
		}
		o, err := operation(record)
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", record.Line, err)
		}
		operations = append(operations, o)
	}
}

func operation(record Record) (o orders.Operation, _ error) {
	fields, err := record.Fields()
	if err != nil {
		return o, err
	}
	var kind string
	places := map[string]any{
		"operation_id": &o.ID, "operation": &kind, "order_id": &o.OrderID, "expected_version": &o.ExpectedVersion,
		"customer": &o.Customer, "sku": &o.SKU, "quantity": &o.Quantity, "amount_cents": &o.AmountCents, "currency": &o.Currency,
		"card_declined": &o.CardDeclined,
	}
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		place, known := places[usertext.Name(name)]
		if !known {
			return o, fmt.Errorf("unknown field %s: use %s", usertext.Quote(name), strings.Join(slices.Sorted(maps.Keys(places)), ", "))
		}
		if err := setField(place, name, fields[name]); err != nil {
			return o, err
		}
	}
	o.Kind = orders.Kind(usertext.Word(kind))
	return o, o.Validate()
}

func setField(place any, name string, value json.RawMessage) (err error) {
	if string(value) == "null" {
		return nil
	}
	switch place := place.(type) {
	case *string:
		*place, err = String(name, value)
		return err
	case *int64:
		*place, err = Whole(value)
	case *bool:
		*place, err = usertext.Bool(strings.Trim(string(value), `"`))
	}
	if err != nil {
		return fmt.Errorf("%s is %s: %w", name, Describe(value), err)
	}
	return nil
}
