package pause

import (
	"math"

	"golang.org/x/sync/semaphore"
)

// WholeProcess is the weight of Running that pauses all other handlers.
const WholeProcess = math.MaxInt64

// Running has a weight of 1 for each delivery under a DeadLetter and for each slice, and of WholeProcess for an event that is
// suspected of crashing the process. It is global because a crash ends all routers of a process.
var Running = semaphore.NewWeighted(WholeProcess)
