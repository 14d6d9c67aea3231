package inspection

import (
	"cmp"
	"encoding/base64"
	"errors"
	"math"
	"strconv"
	"strings"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// ErrPlace means that a search cannot continue at the place that it was given.
var ErrPlace = errors.New("no search has named this place")

// A search of payloads reads these parts in order.
const (
	inInbox = iota
	inOutbox
)

// inboxPrefix tells a place in the inbox from a position of the outbox.
const inboxPrefix = "i"

// place is where a search of payloads continues. It has nothing of the wanted text, and only values that never change for an event.
type place struct {
	Part  int
	After string // in the inbox: the last event_id that was read
	below int64  // in the outbox
}

// String returns a word that parsePlace reads.
func (p place) String() string {
	if p.Part == inOutbox {
		return strconv.FormatInt(p.below, 10)
	}
	return inboxPrefix + base64.RawURLEncoding.EncodeToString([]byte(p.After))
}

// parsePlace reads "" as the beginning.
func parsePlace(word string) (place, error) {
	if below, err := strconv.ParseInt(word, 10, 64); err == nil && below > 0 {
		return place{Part: inOutbox, below: below}, nil
	}
	encoded, isInInbox := strings.CutPrefix(cmp.Or(word, inboxPrefix), inboxPrefix)
	id, err := base64.RawURLEncoding.DecodeString(encoded)
	if !isInInbox || err != nil || !postgres.IsText(string(id)) {
		return place{}, ErrPlace
	}
	return place{Part: inInbox, After: string(id), below: math.MaxInt64}, nil
}
