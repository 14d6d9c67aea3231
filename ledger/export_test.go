package ledger

import (
	"context"
	"time"
)

const (
	PagePlanning = pagePlanning
	RecheckPause = recheckPause
)

var NumberParameters = numberParameters

// Step makes a run if one is due, and returns the time until the next.
func (s *Schedule) Step(ctx context.Context) (time.Duration, error) { return s.step(ctx) }
