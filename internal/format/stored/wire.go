package stored

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/event"
)

// Columns is the select list that replaces {{event}} in statements and that Wire.Read decodes. The payload must be last. Every
// column costs the server time, so three columns that usually have their defaults share one field, which is null then.
const Columns = `shard, position, event_id, topic, aggregate_type, aggregate_id, aggregate_version, event_type, partition_key, created_at,
       case when kind <> 'fact' or event_version <> 1 or tenant is not null then record_send(row(kind, event_version, tenant)) end,
       nullif(metadata, '{}'), payload`

// Wire decodes a row in the format of PostgreSQL's record_send. The driver then handles one column instead of twenty, which saves
// a third of the relay's time. Read the fields in order, then call End.
type Wire struct {
	raw    []byte
	text   string                            // a copy of raw without the last field; all strings share it
	fields [maxFields]struct{ from, to int } // to < from = null
	n      int
	at     int
	err    error
}

const (
	maxFields  = 32
	fieldStart = 8 // type and length
)

var errWire = errors.New("the row is not in PostgreSQL's binary record format")

// ReadWire splits a row into its fields. Do not reuse raw until the last field has been read.
func ReadWire(raw []byte) (r Wire, err error) {
	if len(raw) < 4 {
		return r, errWire
	}
	n := signed32(raw)
	if n < 1 || n > maxFields {
		return r, fmt.Errorf("%w: %d fields", errWire, n)
	}
	at := 4
	for k := range n {
		if len(raw)-at < fieldStart {
			return r, errWire
		}
		length := signed32(raw[at+4:])
		at += fieldStart
		if length > len(raw)-at {
			return r, errWire
		}
		r.fields[k].from, r.fields[k].to = at, at+length // null is a length of -1
		at += max(0, length)
	}
	if at != len(raw) {
		return r, errWire
	}
	r.raw, r.n, r.text = raw, n, string(raw[:r.fields[n-1].from])
	return r, nil
}

func signed32(b []byte) int { return int(int32(binary.BigEndian.Uint32(b))) }

// Len returns the number of fields.
func (r *Wire) Len() int { return r.n }

// next returns the bounds of the next field. The field is null if to is less than from.
func (r *Wire) next() (from, to int) {
	if r.at >= r.n {
		r.err = errWire
		return 0, -1
	}
	f := r.fields[r.at]
	r.at++
	return f.from, f.to
}

// Str reads a text. It returns "" and false for null.
func (r *Wire) Str() (text string, ok bool) {
	from, to := r.next()
	if to < from || to > len(r.text) {
		return "", false
	}
	return r.text[from:to], true
}

// Num reads an integer or a boolean. It returns 0 for null.
func (r *Wire) Num() (n int64) {
	from, to := r.next()
	if to < from {
		return 0
	}
	switch b := r.raw[from:to]; len(b) {
	case 1:
		return int64(b[0])
	case 2:
		return int64(int16(binary.BigEndian.Uint16(b)))
	case 4:
		return int64(signed32(b))
	case 8:
		return int64(binary.BigEndian.Uint64(b))
	default:
		r.err = errWire
		return 0
	}
}

// JSONB reads a jsonb value as text. It returns nil for null.
func (r *Wire) JSONB() []byte {
	from, to := r.next()
	if to <= from { // the first byte is a version
		return nil
	}
	return append([]byte(nil), r.raw[from+1:to]...)
}

// bytes reads a copy of the field. It returns nil for null.
func (r *Wire) bytes() []byte {
	from, to := r.next()
	if to < from {
		return nil
	}
	return append(make([]byte, 0, to-from), r.raw[from:to]...)
}

// postgresEpoch is the zero point of PostgreSQL's timestamps, 2000-01-01, in Unix seconds.
const postgresEpoch = 946_684_800

// timestamp reads a timestamptz. It uses no time.Duration, which would overflow after 292 years.
func (r *Wire) timestamp() time.Time {
	micros := r.Num()
	return time.Unix(postgresEpoch+micros/1e6, micros%1e6*1e3).UTC()
}

// Read reads the fields of Columns into an event and returns its position.
func (r *Wire) Read(i *Event) (position int64) {
	text := func() string {
		s, _ := r.Str()
		return s
	}
	i.Shard, position = int16(r.Num()), r.Num()
	i.EventID, i.Topic = text(), text()
	i.AggregateType, i.AggregateID, i.AggregateVersion, i.EventType = text(), text(), r.Num(), text()
	i.PartitionKey.String, i.PartitionKey.Valid = r.Str()
	i.CreatedAt = r.timestamp()
	i.Kind, i.EventVersion, i.Tenant = r.classification()
	i.Metadata = r.JSONB()
	i.Payload = r.bytes()
	return position
}

// classification reads the three columns that share one field.
func (r *Wire) classification() (kind string, version int, tenant string) {
	from, to := r.next()
	if to < from {
		return event.KindFact, 1, ""
	}
	row, err := ReadWire(r.raw[from:to])
	kind, _ = row.Str()
	version = int(row.Num())
	row.text = string(row.raw) // the last field is a text
	tenant, _ = row.Str()
	if err = errors.Join(err, row.End()); err != nil {
		r.err = err
	}
	return kind, version, tenant
}

// End returns an error if a field was malformed, missing or left unread.
func (r *Wire) End() error {
	if r.err == nil && r.at != r.n {
		return fmt.Errorf("%w: %d fields, not %d", errWire, r.n, r.at)
	}
	return r.err
}
