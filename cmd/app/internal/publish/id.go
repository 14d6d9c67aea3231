package publish

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"encoding/json/jsontext"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"

	"github.com/millrace-go/millrace/cmd/app/internal/input"
	"github.com/millrace-go/millrace/event"
)

// Everything in this file is a stored format. If a result changes, files that were published before are written again.

var namespace = uuid.MustParse("5d3c0f44-6f3e-5c1e-9a39-2f7d4f5f3a10")

// derivedID is the id of an event that has none in its file. repeat is how many equal events came before it.
func derivedID(topic, importName string, content digest, repeat uint32) string {
	return uuid.NewSHA1(namespace, fmt.Appendf(nil, "%s\x00%s\x00%x\x00%d", topic, importName, content, repeat)).String()
}

// unnamedID is the id that versions up to 0.13.0 derive. It is looked up, but never written.
func unnamedID(topic string, content digest, number uint32) string {
	return uuid.NewSHA1(namespace, fmt.Appendf(nil, "%s\x00%d\x00%x", topic, number, content)).String()
}

// digest identifies content. It ignores spacing, key order, escapes and the spelling of numbers.
type digest = [sha256.Size]byte

func eventDigest(msg *message.Message) digest {
	var content []byte
	for _, key := range slices.Sorted(maps.Keys(msg.Metadata)) {
		value := msg.Metadata[key]
		if key == event.DeliverAtKey {
			if at, err := time.Parse(time.RFC3339, value); err == nil {
				value = at.UTC().Format(time.RFC3339Nano)
			}
		}
		content = appendToken(appendToken(content, 's', []byte(key)), 's', []byte(value))
	}
	if form, ok := canonical(msg.Payload); ok {
		content = append(content, form...)
	} else if msg.Payload != nil {
		content = appendToken(content, 'b', msg.Payload)
	}
	return sha256.Sum256(content)
}

// samePayload compares JSON by its content, and other payloads by their bytes.
func samePayload(stored, given []byte) bool {
	a, storedIsJSON := canonical(stored)
	b, givenIsJSON := canonical(given)
	if !storedIsJSON || !givenIsJSON {
		return (stored == nil) == (given == nil) && bytes.Equal(stored, given)
	}
	return bytes.Equal(a, b)
}

// canonical returns a form of JSON that derived ids depend on, so it never changes. Decoding into Go's types would round large numbers
// and drop repeated keys, and so make different payloads equal.
func canonical(text []byte) (form []byte, isJSON bool) {
	if !json.Valid(text) {
		return nil, false
	}
	form, err := appendValue(nil, jsontext.NewDecoder(bytes.NewBuffer(text), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true)))
	return form, err == nil
}

func appendValue(form []byte, d *jsontext.Decoder) ([]byte, error) {
	switch d.PeekKind() {
	case '{':
		return appendObject(form, d)
	case '[':
		return appendArray(form, d)
	}
	value, err := d.ReadValue()
	switch {
	case err != nil:
		return nil, err
	case value.Kind() == '"':
		return appendString(form, value), nil
	}
	return appendToken(form, 'v', []byte(literal(string(value)))), nil
}

// appendObject appends a hash of the sorted members, so that deep objects are not copied once for each level.
func appendObject(form []byte, d *jsontext.Decoder) ([]byte, error) {
	type member struct{ key, value []byte }
	var members []member
	err := eachInside(d, func() error {
		key, keyErr := appendValue(nil, d)
		value, err := appendValue(nil, d)
		members = append(members, member{key, value})
		return cmp.Or(keyErr, err)
	})
	slices.SortStableFunc(members, func(a, b member) int { return bytes.Compare(a.key, b.key) })
	hash := sha256.New()
	for _, m := range members {
		hash.Write(m.key)
		hash.Write(m.value)
	}
	return hash.Sum(append(form, '{')), err
}

func appendArray(form []byte, d *jsontext.Decoder) ([]byte, error) {
	form = append(form, '[')
	err := eachInside(d, func() (err error) {
		form, err = appendValue(form, d)
		return err
	})
	return append(form, ']'), err
}

// eachInside reads the brackets of an object or array, and calls read until nothing is left between them.
func eachInside(d *jsontext.Decoder, read func() error) error {
	_, err := d.ReadToken()
	for err == nil && d.PeekKind() != '}' && d.PeekKind() != ']' {
		err = read()
	}
	if err == nil {
		_, err = d.ReadToken()
	}
	return err
}

func appendString(form, quoted []byte) []byte {
	if !bytes.ContainsRune(quoted, '\\') {
		return appendToken(form, 's', quoted[1:len(quoted)-1])
	}
	var decoded string
	if input.LoneSurrogate(quoted) || json.Unmarshal(quoted, &decoded) != nil {
		return appendToken(form, 'v', quoted)
	}
	return appendToken(form, 's', []byte(decoded))
}

// literal spells a number as digits and an exponent, so that 150, 150.0 and 1.5e2 are equal. Other literals stay as they are.
func literal(text string) string {
	if text[0] > '9' {
		return text
	}
	mantissa, power, hasPower := strings.Cut(strings.ToLower(text), "e")
	exponent, err := strconv.ParseInt(power, 10, 32)
	if hasPower && err != nil {
		return text
	}
	unsigned := strings.TrimPrefix(mantissa, "-")
	whole, fraction, _ := strings.Cut(unsigned, ".")
	digits := strings.TrimRight(whole+fraction, "0")
	if digits == "" {
		return "0"
	}
	sign := mantissa[:len(mantissa)-len(unsigned)]
	return sign + strings.TrimLeft(digits, "0") + "e" + strconv.FormatInt(exponent+int64(len(whole)-len(digits)), 10)
}

func appendToken(form []byte, kind byte, token []byte) []byte {
	form = strconv.AppendInt(append(form, kind), int64(len(token)), 10)
	return append(append(form, ':'), token...)
}
