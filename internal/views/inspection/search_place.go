package inspection

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"math"
	"strconv"
)

// ErrPlace means that a search cannot continue at the place that it was given.
var ErrPlace = errors.New("no search has named this place")

// A search of payloads reads these parts in order. An event moves from blocked to parked to dead, so it cannot slip past the search.
const (
	inBlocked = iota
	inParked
	inDead
	inOutbox
)

// place is where a search of payloads continues. It has nothing of the wanted text.
type place struct {
	Part  int      `json:"p"`
	After []string `json:"a,omitempty"` // in the inbox: the last row that was read, as the part's statement names it
	below int64    // in the outbox
}

// String returns a word that parsePlace reads.
func (p place) String() string {
	if p.Part == inOutbox {
		return strconv.FormatInt(p.below, 10)
	}
	encoded, _ := json.Marshal(p) // numbers and strings always have an encoding
	return base64.RawURLEncoding.EncodeToString(encoded)
}

// parsePlace reads "" as the beginning.
func parsePlace(word string) (place, error) {
	p := place{below: math.MaxInt64}
	if word == "" {
		return p, nil
	}
	if below, err := strconv.ParseInt(word, 10, 64); err == nil && below > 0 {
		return place{Part: inOutbox, below: below}, nil
	}
	encoded, err := base64.RawURLEncoding.DecodeString(word)
	if err != nil || json.Unmarshal(encoded, &p) != nil || p.Part < inBlocked || p.Part >= inOutbox {
		return place{}, ErrPlace
	}
	return p, nil
}
