package inbox

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox/internal/slots"
	"github.com/millrace-go/millrace/internal/consumer/columns"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

// MaxConsumerLength is the longest consumer name in bytes.
const MaxConsumerLength = 100

// Event is one event as it reached one consumer.
type Event struct {
	// Consumer is the consumer's name, at most MaxConsumerLength bytes. Each consumer handles each event once.
	Consumer string
	// ID is the event's identity within the consumer, usually its event_id.
	ID string
	// Delivery says where the event came from. Topic, Key and Timestamp are always used. Partition and Offset are used only if
	// HasDelivery is set.
	Delivery    event.Delivery
	HasDelivery bool

	Payload []byte
	Headers map[string]string

	// Attempts is how many times the consumer has tried the event so far. The default is 1.
	Attempts int
	// Replayed means that a Subscriber emitted the event, so its row exists and is parked under Claim. The Store changes the row
	// only while that is still true.
	Replayed bool
	Claim    int64
	// Returned is set if the event arrived as a dead-letter record that was put back on the event's topic.
	Returned Returned

	skip  *roster.Presumed // nil unless its row may be inserted as a skip
	use   slots.Use        // of its transaction, unless it is replayed
	due   time.Duration    // how long its effect could take before it waited for a batch
	ascii bool             // headers and error texts are stored in ASCII, because the database's encoding has refused them
	again bool             // it is stored to be handled again
}

// Returned describes a dead-letter record that was put back on the topic of its event, for Millrace's own packages.
type Returned struct {
	// RecordID is the record's own event_id. If the inbox has a row under that id, the delivery is a duplicate.
	RecordID string
	// Own means that this consumer wrote the record. If the event is still dead, Once handles it, and Bury counts another death.
	Own bool
}

// Validate names every field the inbox cannot store.
func (e Event) Validate() error {
	var errs []error
	if err := ValidateConsumer(e.Consumer); err != nil {
		errs = append(errs, err)
	}
	if err := event.ValidateID(e.ID); err != nil {
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// ValidateConsumer checks a consumer name: 1 to MaxConsumerLength bytes of UTF-8 without control characters. The error wraps
// event.ErrInvalid.
func ValidateConsumer(name string) error {
	switch {
	case name == "":
		return fmt.Errorf("%w: the consumer has no name", event.ErrInvalid)
	case len(name) > MaxConsumerLength:
		return fmt.Errorf("%w: consumer %q is %d bytes long, the limit is %d", event.ErrInvalid, name, len(name), MaxConsumerLength)
	case !utf8.ValidString(name), strings.ContainsFunc(name, unicode.IsControl):
		return fmt.Errorf("%w: consumer %q is not valid UTF-8 without control characters", event.ErrInvalid, name)
	}
	return nil
}

// idRefused reports whether err can mean that the database's encoding lacks a character of the id.
func (e Event) idRefused(err error) bool {
	return !e.Replayed && postgres.Class(err) == postgres.DataClass && postgres.Unencodable(err) && !postgres.IsASCII(e.ID)
}

func (e Event) attempts() int { return max(e.Attempts, 1) }

// coordinates are the columns topic, kafka_partition, kafka_offset and record_time.
func (e Event) coordinates() []any {
	if !e.HasDelivery {
		return []any{e.Delivery.Topic, nil, nil, nullTime(e.Delivery.Timestamp)}
	}
	return []any{e.Delivery.Topic, e.Delivery.Partition, e.Delivery.Offset, nullTime(e.Delivery.Timestamp)}
}

// columns are the coordinates, payload_hash, record_key, payload and headers.
func (e Event) columns() ([]any, error) {
	headers, err := e.storedHeaders()
	if err != nil {
		return nil, err
	}
	hash := sha256.Sum256(e.Payload)
	return append(e.coordinates(), hash[:], postgres.Nullable(e.Delivery.Key), postgres.Nullable(e.Payload), string(headers)), nil
}

// storedHeaders is the column headers.
func (e Event) storedHeaders() ([]byte, error) {
	plain := postgres.IsText
	if e.ascii {
		plain = postgres.IsASCII
	}
	headers, err := encodeHeadersWith(e.Headers, plain, e.again)
	if err != nil {
		return nil, fmt.Errorf("inbox: encode headers: %w", err)
	}
	return headers, nil
}

// keyHash names the key that the event blocks while it is parked. It is nil without a record key.
func (e Event) keyHash() []byte {
	if e.Delivery.Key == nil {
		return nil
	}
	return e.waitHash()
}

// waitHash names the key that the event waits for.
func (e Event) waitHash() []byte { return columns.WaitHash(e.Delivery.Key) }

// present distinguishes an empty value from NULL. lib/pq reads both as nil if bytea_output is escape.
func present(value []byte, null bool) []byte {
	if value == nil && !null {
		return []byte{}
	}
	return value
}

// nullTime returns nil for a time that cannot be stored.
func nullTime(t time.Time) any {
	if !columns.Storable(t) {
		return nil
	}
	return t
}

// Header names that JSON cannot carry are stored as this prefix and their bytes in base64.
const binaryNamePrefix = "base64:"

// againName marks the stored headers of an event that is handled again. It is no header: a header of that name is stored in base64.
// A consumer does not read the column handled_before instead, because it must also work on tables that lack that column.
const againName = "millrace_handled_again"

type binaryValue struct {
	Base64 *[]byte `json:"base64"`
}

// encodeHeaders returns JSON that PostgreSQL can store as jsonb. decodeHeaders restores exactly the same bytes.
func encodeHeaders(headers map[string]string) ([]byte, error) {
	return encodeHeadersWith(headers, postgres.IsText, false)
}

// encodeHeadersWith uses base64 for each name and value that is not plain.
func encodeHeadersWith(headers map[string]string, plain func(string) bool, again bool) ([]byte, error) {
	object := make(map[string]any, len(headers))
	if again {
		object[againName] = "true"
	}
	for name, value := range headers {
		if !plain(name) || strings.HasPrefix(name, binaryNamePrefix) || name == againName {
			name = binaryNamePrefix + base64.StdEncoding.EncodeToString([]byte(name))
		}
		if plain(value) {
			object[name] = value
			continue
		}
		b := []byte(value)
		object[name] = binaryValue{Base64: &b}
	}
	return json.Marshal(object)
}

func decodeHeaders(stored []byte) (map[string]string, error) {
	headers, _, err := decodeMarkedHeaders(stored)
	return headers, err
}

// decodeMarkedHeaders also reports whether the event is handled again.
func decodeMarkedHeaders(stored []byte) (headers map[string]string, again bool, err error) {
	var object map[string]json.RawMessage
	if err := json.Unmarshal(stored, &object); err != nil {
		return nil, false, fmt.Errorf("decode headers: %w", err)
	}
	_, again = object[againName]
	delete(object, againName)
	headers = make(map[string]string, len(object))
	for name, raw := range object {
		if encoded, ok := strings.CutPrefix(name, binaryNamePrefix); ok {
			b, err := base64.StdEncoding.DecodeString(encoded)
			if err != nil {
				return nil, false, fmt.Errorf("decode header name: %w", err)
			}
			name = string(b)
		}
		value, err := decodeHeader(raw)
		if err != nil {
			return nil, false, fmt.Errorf("decode header %q: %w", name, err)
		}
		headers[name] = value
	}
	return headers, again, nil
}

func decodeHeader(raw json.RawMessage) (string, error) {
	var value *string
	if err := json.Unmarshal(raw, &value); err == nil && value != nil {
		return *value, nil
	}
	var binary binaryValue
	if err := json.Unmarshal(raw, &binary); err != nil {
		return "", err
	}
	if binary.Base64 == nil {
		return "", errors.New(`neither text nor {"base64": ...}`)
	}
	return string(*binary.Base64), nil
}

func beyondASCII(r rune) bool { return r > unicode.MaxASCII }
