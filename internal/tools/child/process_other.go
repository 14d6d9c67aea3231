//go:build !linux

package child

import (
	"errors"
	"syscall"
	"time"
)

// OwnGroup shields the child from a Ctrl-C, so that the parent decides when it stops.
func OwnGroup() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }

// peakRSS is supported on Linux only.
func peakRSS(int) (int64, error) { return 0, errors.ErrUnsupported }

// processCPU is supported on Linux only.
func processCPU(int) (time.Duration, error) { return 0, errors.ErrUnsupported }
