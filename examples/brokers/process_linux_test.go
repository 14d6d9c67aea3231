//go:build gate

package brokers_test

import "syscall"

// endsWithParent also ends a child if the test binary is killed or times out.
var endsWithParent = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
