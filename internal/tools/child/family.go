package child

import (
	"time"

	"github.com/prometheus/procfs"
)

// clockTick is the unit of processor times in /proc.
const clockTick = 10 * time.Millisecond

// FamilyCPU returns the processor time of a process and of its children, live or ended. Only the sum of the ended ones is rounded
// to ticks. It returns nil for the id 0, and on a system other than Linux.
func FamilyCPU(pid int) *time.Duration {
	all, err := procfs.AllProcs()
	if pid == 0 || err != nil {
		return nil
	}
	var total *time.Duration
	for _, process := range all {
		s, err := process.Stat()
		if err != nil || s.PID != pid && s.PPID != pid { // a process may end meanwhile
			continue
		}
		if own, err := processCPU(s.PID); err == nil {
			if total == nil {
				total = new(time.Duration)
			}
			*total += own + time.Duration(s.CUTime+s.CSTime)*clockTick
		}
	}
	return total
}
