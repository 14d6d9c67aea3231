package producer

// series identifies messages that must not overtake a refused message among them. It is either one Publish call, or all Produce
// calls up to a generation.
type series struct {
	call       uint64 // 0 for Produce
	generation uint64
}

// barrier remembers which series are blocked by a refused message. It is not safe for concurrent use.
type barrier struct {
	call       uint64
	blocked    bool
	generation uint64
}

func (b *barrier) fail(s series) {
	if s.call != 0 {
		b.call = s.call // calls do not interleave, so the last one is enough
		return
	}
	b.blocked, b.generation = true, max(b.generation, s.generation)
}

// refuses reports whether a message of the series would overtake a refused message. A higher generation is allowed. Lower
// generations stay blocked even then, because senders with their own generations may share a send queue.
func (b *barrier) refuses(s series) bool {
	if s.call != 0 {
		return s.call == b.call
	}
	return b.blocked && s.generation <= b.generation
}
