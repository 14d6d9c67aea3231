package producer

// This file keeps the order after a failure. If message B of A, B, C fails, C must not be sent, or it would arrive before the retry of
// B. The retry itself must be let through. So each message belongs to a series, and a failure blocks only the rest of its series.

// series is a group of messages that stops at its first failure. Each call of Publish is a series of its own. The caller of Produce
// chooses the series with a number, the generation, and raises this number when it retries.
type series struct {
	call       uint64 // the number of the Publish call; 0 for Produce
	generation uint64
}

// barrier remembers which series are blocked by a refused message. It is not safe for concurrent use.
type barrier struct {
	call       uint64 // the latest Publish call in which a message has failed
	blocked    bool   // a message of Produce has failed, so the field generation is set
	generation uint64 // the highest generation in which a message has failed
}

// fail records that a message of the series has failed.
func (b *barrier) fail(s series) {
	if s.call != 0 {
		b.call = s.call // calls do not interleave, so the last one is enough
		return
	}
	b.blocked, b.generation = true, max(b.generation, s.generation)
}

// refuses reports whether a message of the series must stay unsent. A failure in generation 3 blocks the generations up to 3, and allows
// 4. Generations up to 3 stay blocked even after messages of generation 4 have arrived, because another caller that shares the send queue
// may still use a lower generation.
func (b *barrier) refuses(s series) bool {
	if s.call != 0 {
		return s.call == b.call
	}
	return b.blocked && s.generation <= b.generation
}
