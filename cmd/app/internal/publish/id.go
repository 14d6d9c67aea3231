package publish

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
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
	if json.Valid(msg.Payload) {
		content, _ = appendValue(content, msg.Payload)
	} else if msg.Payload != nil {
		content = appendToken(content, 'b', msg.Payload)
	}
	return sha256.Sum256(content)
}

// samePayload compares JSON by its content, and other payloads by their bytes.
func samePayload(stored, given []byte) bool {
	if !json.Valid(given) || !json.Valid(stored) {
		return (stored == nil) == (given == nil) && bytes.Equal(stored, given)
	}
	a, _ := appendValue(nil, stored)
	b, _ := appendValue(nil, given)
	return bytes.Equal(a, b)
}

// between are the characters between the tokens of valid JSON.
const between = " \t\r\n,:"

// appendValue appends the canonical form of the first value in valid JSON, and returns the text after that value. Decoding into
// Go's types would round large numbers and drop repeated keys, and so make different payloads equal.
func appendValue(form, text []byte) (_, rest []byte) {
	text = bytes.TrimLeft(text, between)
	switch text[0] {
	case '{':
		return appendObject(form, text)
	case '[':
		form = append(form, '[')
		for text = bytes.TrimLeft(text[1:], between); text[0] != ']'; text = bytes.TrimLeft(text, between) {
			form, text = appendValue(form, text)
		}
		return append(form, ']'), text[1:]
	case '"':
		return appendString(form, text)
	}
	end := bytes.IndexAny(text, between+"]}")
	if end < 0 {
		end = len(text)
	}
	return appendToken(form, 'v', []byte(literal(string(text[:end])))), text[end:]
}

// appendObject appends a hash of the sorted members, so that deep objects are not copied once for each level.
func appendObject(form, text []byte) (_, rest []byte) {
	type member struct{ key, value []byte }
	var members []member
	for text = bytes.TrimLeft(text[1:], between); text[0] != '}'; text = bytes.TrimLeft(text, between) {
		var m member
		m.key, text = appendString(nil, text)
		m.value, text = appendValue(nil, text)
		members = append(members, m)
	}
	slices.SortStableFunc(members, func(a, b member) int { return bytes.Compare(a.key, b.key) })
	hash := sha256.New()
	for _, m := range members {
		hash.Write(m.key)
		hash.Write(m.value)
	}
	return hash.Sum(append(form, '{')), text[1:]
}

func appendString(form, text []byte) (_, rest []byte) {
	end, escaped := 1, false
	for ; text[end] != '"'; end++ {
		if text[end] == '\\' {
			end, escaped = end+1, true
		}
	}
	quoted, rest := text[:end+1], text[end+1:]
	if !escaped {
		return appendToken(form, 's', text[1:end]), rest
	}
	var decoded string
	if input.LoneSurrogate(quoted) || json.Unmarshal(quoted, &decoded) != nil {
		return appendToken(form, 'v', quoted), rest
	}
	return appendToken(form, 's', []byte(decoded)), rest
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
