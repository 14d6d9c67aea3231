package main

import (
	"bytes"
	"fmt"
	"strconv"
)

// These constants describe the benchmark's events.
const (
	aggregates   = 1000 // by default
	partitions   = 6
	payloadBytes = 300
	batch        = 1000 // events a transaction
)

func eventID(n int) string { return fmt.Sprintf("00000000-0000-7000-8000-%012x", n) }

func aggregate(n, keys int) string { return fmt.Sprintf("order-%04d", n%keys) }

func version(n, keys int) int64 { return int64(n/keys + 1) }

const eventField = `", "event": `

// payload is the nth event. It is spelt as PostgreSQL spells a jsonb, which Debezium's table has: short names first, a space
// after each colon and comma. So the same bytes come out of every relay.
func payload(n, keys int) []byte {
	tail := fmt.Sprintf(eventField+`%d, "version": %d, "order_id": %q}`, n, version(n, keys), aggregate(n, keys))
	p := append(make([]byte, 0, payloadBytes), `{"note": "`...)
	for len(p)+len(tail) < payloadBytes {
		p = append(p, 'x')
	}
	return append(p, tail...)
}

// number returns the event number n in a payload. ok is false unless the payload equals payload(n, keys) exactly.
func number(value []byte, keys int) (n int, ok bool) {
	_, rest, _ := bytes.Cut(value, []byte(eventField))
	digits, _, _ := bytes.Cut(rest, []byte(","))
	n, err := strconv.Atoi(string(digits))
	return n, err == nil && n >= 0 && bytes.Equal(value, payload(n, keys))
}

// batches calls f for the numbers of the first events, a transaction at a time.
func batches(events int, f func(numbers []int) error) error {
	for first := 0; first < events; first += batch {
		var numbers []int
		for n := first; n < min(first+batch, events); n++ {
			numbers = append(numbers, n)
		}
		if err := f(numbers); err != nil {
			return fmt.Errorf("write events: %w", err)
		}
	}
	return nil
}
