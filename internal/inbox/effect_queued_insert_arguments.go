package inbox

// This file copies the arguments of event.QueueInsert. The INSERT runs after the handler has returned, and in a batch on another
// goroutine. By then the handler may have changed its variables, and none of its code may run any more.

import (
	"bytes"
	"database/sql/driver"
	"encoding/json"
	"fmt"
	"reflect"
	"time"
	"uuid"

	"github.com/jackc/pgx/v5/pgtype"
)

// plainCopy copies an argument into a type that has no methods that a driver might call. If the argument is a driver.Valuer,
// plainCopy calls its Value method right away. It refuses an argument that it cannot copy in this way.
func plainCopy(arg any) (any, error) {
	switch v := arg.(type) {
	case json.RawMessage: // some modes of pgx need this type
		return json.RawMessage(bytes.Clone(v)), nil
	case pgtype.DateValuer, pgtype.TimestampValuer: // refused, because pgx encodes them differently from their Value
	case driver.Valuer:
		p := reflect.ValueOf(v)
		isNil := p.Kind() == reflect.Pointer && p.IsNil()
		if isNil && p.Type().Elem().Implements(reflect.TypeFor[driver.Valuer]()) {
			return nil, nil // Value has a value receiver, and would panic; database/sql also sends NULL here
		}
		value, err := v.Value()
		if err != nil {
			return nil, err
		}
		if value, ok := basicCopy(reflect.ValueOf(value)); ok {
			return value, nil
		}
	default:
		if value, ok := basicCopy(reflect.ValueOf(arg)); ok {
			return value, nil
		}
	}
	return nil, fmt.Errorf("a %T cannot be queued: convert it to a text, number, time or bytes without methods of its own, or use ExecContext", arg)
}

// basicCopy copies a boolean, number, string, time, UUID or byte slice, or the target of a pointer to one. A nil pointer becomes nil. It
// refuses any other type with methods, because a driver might use them to encode the value.
func basicCopy(v reflect.Value) (value any, ok bool) {
	if v.Kind() == reflect.Pointer {
		if v.IsNil() {
			return nil, true
		}
		if t := v.Type(); t != reflect.TypeFor[*time.Time]() && t != reflect.TypeFor[*uuid.UUID]() && t.NumMethod() > 0 {
			return nil, false
		}
		v = v.Elem()
	}
	if !v.IsValid() { // the argument is nil
		return nil, true
	}
	switch known := v.Interface().(type) {
	case time.Time:
		return known, true
	case uuid.UUID: // each driver converts it as for ExecContext
		return known, true
	}
	if v.Type().NumMethod() > 0 {
		return nil, false
	}
	switch v.Kind() {
	case reflect.Bool, reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64,
		reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64, reflect.Float32, reflect.Float64:
		return v.Interface(), true
	case reflect.String:
		return v.String(), true
	case reflect.Slice:
		if v.Type().Elem() == reflect.TypeFor[byte]() {
			return bytes.Clone(v.Bytes()), true
		}
	}
	return nil, false
}

// bytesOf estimates the size of a row. It counts only texts and bytes, because other values are small.
func bytesOf(row []any) (n int) {
	for _, arg := range row {
		switch v := arg.(type) {
		case []byte:
			n += len(v)
		case json.RawMessage:
			n += len(v)
		case string:
			n += len(v)
		}
	}
	return n
}
