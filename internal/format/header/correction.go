package header

import (
	"encoding/json"
	"maps"
	"slices"
	"strconv"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/naming"
)

// CorrectionKey holds a Correction as JSON. event.CorrectsIDKey alone does not prove that a message is an operator's correction: a
// handler may copy it into its follow-ups, and a producer may set it.
const CorrectionKey = "millrace_correction"

// PoisonedRowKey is among the stored headers of an inbox row that is done only because middleware, such as a PoisonQueue, has acked the
// failed event.
const PoisonedRowKey = "millrace_poisoned"

// Correction tells consumers which of their inbox rows an operator's correction replaces.
type Correction struct {
	ID string `json:"id"` // the correction's own event_id; a message with another id has only inherited the header
	// Originals begins with the corrected event. If that is a correction too, its Originals follow.
	Originals []Original `json:"originals"`
	// Version is the aggregate version under which the correction was published. Only InPlaceOf sets it.
	Version int64 `json:"aggregate_version,omitzero"`
}

// Original describes the inbox row that an operator has corrected. An id alone is not enough, because two events can share one.
type Original struct {
	EventID     string `json:"event_id"`
	Row         string `json:"row"`
	Topic       string `json:"topic"`
	PayloadHash []byte `json:"sha256"`
	Version     int64  `json:"aggregate_version,omitzero"` // under which it was published
}

func (o Original) isInvalid() bool {
	return naming.ValidateID(o.EventID) != nil || naming.ValidateID(o.Row) != nil || naming.ValidateTopic(o.Topic) != nil || len(o.PayloadHash) == 0
}

// CorrectionOf returns the Correction of a message with this metadata, and false if the message is no correction.
func CorrectionOf(metadata map[string]string) (Correction, bool) {
	text := metadata[CorrectionKey]
	if text == "" {
		return Correction{}, false
	}
	var c Correction
	isOwn := json.Unmarshal([]byte(text), &c) == nil && c.ID == metadata[event.IDKey] && naming.ValidateID(c.ID) == nil
	if !isOwn || len(c.Originals) == 0 || slices.ContainsFunc(c.Originals, Original.isInvalid) {
		return Correction{}, false
	}
	return c, true
}

// InPlaceOf returns the metadata with which a correction takes the place of an original that has this aggregate version. The handler sees
// that version, because the key's later events would otherwise look older than the correction.
func InPlaceOf(correction map[string]string, version string) (map[string]string, error) {
	c, _ := CorrectionOf(correction)
	if c.Version = VersionOf(correction); c.Version == 0 || version == "" {
		return correction, nil
	}
	link, err := json.Marshal(c)
	placed := maps.Clone(correction)
	placed[CorrectionKey], placed[event.AggregateVersionKey] = string(link), version
	return placed, err
}

// VersionOf returns the aggregate version in the metadata, or 0 if that is no number.
func VersionOf(metadata map[string]string) int64 {
	version, _ := strconv.ParseInt(metadata[event.AggregateVersionKey], 10, 64)
	return version
}
