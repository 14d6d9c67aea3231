package probe

import (
	"sync"
	"time"
)

const (
	// waveGap is the time without a success that ends a wave.
	waveGap = 5 * time.Second
	// A wave grows while it has at most one failed round for successesPerFailure successes. It may have spareFailures more, because an
	// event that can never succeed may have the same error.
	successesPerFailure = 4
	spareFailures       = 4
)

// Wave decides how many events a success wakes. It follows only the error of the latest success. The zero value is ready, and safe for
// concurrent use.
type Wave struct {
	mu                sync.Mutex
	fingerprint       string
	last              time.Time // of a success
	succeeded, failed int
}

// Succeeded notes the success of an event that had failed with an error, and returns how many events with that error to wake. That is
// two, so that the wave grows. It is one if many rounds fail between the successes, because the provider is then still weak.
func (w *Wave) Succeeded(fingerprint string, now time.Time) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	if fingerprint != w.fingerprint || now.Sub(w.last) > waveGap {
		w.fingerprint, w.succeeded, w.failed = fingerprint, 0, 0
	}
	w.last = now
	w.succeeded++
	if w.failed > spareFailures+w.succeeded/successesPerFailure {
		return 1
	}
	return 2
}

// Failed notes a failed round.
func (w *Wave) Failed(fingerprint string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if fingerprint == w.fingerprint {
		w.failed++
	}
}
