package outage

import (
	"sync"
	"time"
)

// A Flood admits this many lines in each period.
const (
	floodLines  = 10
	floodPeriod = time.Minute
)

// Flood limits the lines about failures that have no common end, such as those of single events. Unlike a Log, it admits several lines
// at once, because each may have another cause. The zero value is ready for concurrent use.
type Flood struct {
	mu    sync.Mutex
	began time.Time // of the current period
	lines int       // admitted in that period
}

// Admits reports whether a further line may be logged, and counts it if so.
func (f *Flood) Admits() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if time.Since(f.began) >= floodPeriod {
		f.began, f.lines = time.Now(), 0
	}
	if f.lines == floodLines {
		return false
	}
	f.lines++
	return true
}
