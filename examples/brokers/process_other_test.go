//go:build gate && !linux

package brokers_test

import "syscall"

var endsWithParent *syscall.SysProcAttr
