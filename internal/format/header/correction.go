package header

import (
	"encoding/json"

	"github.com/millrace-go/millrace/event"
)

// CorrectionKey holds a Correction as JSON. event.CorrectsIDKey alone does not prove that a message is an operator's correction: a
// handler may copy it into its follow-ups, and a producer may set it.
const CorrectionKey = "millrace_correction"

// Correction tells consumers which of their inbox rows is the original of an operator's correction.
type Correction struct {
	ID string `json:"id"` // the correction's own event_id; a message with another id has only inherited the header

	// These describe the row that the operator has corrected. Its id alone is not enough, because two events can share one.
	Row         string `json:"row"`
	Topic       string `json:"topic"`
	PayloadHash []byte `json:"sha256"`
}

// CorrectionOf returns the Correction of a message with this metadata, and false if the message is no correction.
func CorrectionOf(metadata map[string]string) (Correction, bool) {
	text := metadata[CorrectionKey]
	if text == "" {
		return Correction{}, false
	}
	var c Correction
	decoded := json.Unmarshal([]byte(text), &c) == nil
	isValid := decoded && event.ValidateID(c.Row) == nil && event.ValidateID(metadata[event.CorrectsIDKey]) == nil && len(c.PayloadHash) > 0
	return c, isValid && c.ID == metadata[event.IDKey] && event.ValidateID(c.ID) == nil && event.ValidateTopic(c.Topic) == nil
}
