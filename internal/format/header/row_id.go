package header

// These ids are stored in inbox rows, so their formulas must never change.

// MismatchID returns the id of the dead letter for an event whose id is known with another payload.
func MismatchID(eventID string, payload []byte) string {
	return "mismatch:" + Digest(eventID, string(payload))
}

// PassedOnID returns the id of the dead letter for an event whose generated id is known from another topic.
func PassedOnID(eventID, topic string) string {
	return "mismatch:" + Digest("passed on", eventID, topic)
}

// SpareID returns the id that an event without a transaction takes if a row of another topic or payload has its own.
func SpareID(eventID, topic string, payload []byte) string {
	return DerivedPrefix + Digest(eventID, topic, string(payload))
}
