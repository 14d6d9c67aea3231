package child

import (
	"bufio"
	"bytes"
	"fmt"
	"os"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// OwnGroup shields the child from a Ctrl-C, so that the parent decides when it stops. The child is killed if the parent dies.
func OwnGroup() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}

// peakRSS reads the peak resident memory from /proc. The value in rusage is wrong here: it starts at the size of the parent.
func peakRSS(pid int) (int64, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, err
	}
	for lines := bufio.NewScanner(bytes.NewReader(status)); lines.Scan(); {
		if value, found := strings.CutPrefix(lines.Text(), "VmHWM:"); found {
			var kib int64
			_, err := fmt.Sscanf(value, "%d kB", &kib)
			return kib * 1024, err
		}
	}
	return 0, fmt.Errorf("process %d has ended", pid)
}

// processCPU reads the process's clock, which counts nanoseconds. /proc would round each of many processes to 10 ms.
func processCPU(pid int) (time.Duration, error) {
	const scheduled = 2 // the kind of clock that clock_getcpuclockid(3) names
	var used unix.Timespec
	err := unix.ClockGettime(int32(^pid<<3|scheduled), &used) // an id has at most 22 bits
	return time.Duration(used.Nano()), err
}
