package child

import (
	"time"

	"github.com/prometheus/procfs"
)

// clockTick is the unit of processor times in /proc.
const clockTick = 10 * time.Millisecond

// FamilyCPU returns the processor time of a process and of its children, live or ended. It returns nil for the id 0, and on a
// system without /proc.
func FamilyCPU(pid int) *time.Duration {
	all, err := procfs.AllProcs()
	if pid == 0 || err != nil {
		return nil
	}
	var total *time.Duration
	for _, process := range all {
		if s, err := process.Stat(); err == nil && (s.PID == pid || s.PPID == pid) { // others may end meanwhile
			if total == nil {
				total = new(time.Duration)
			}
			*total += time.Duration(s.CPUTime()*float64(time.Second)) + time.Duration(s.CUTime+s.CSTime)*clockTick
		}
	}
	return total
}
