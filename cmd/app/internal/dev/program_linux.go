package dev

import "golang.org/x/sys/unix"

// adoptOrphans makes this process the parent of the processes that a command leaves behind. A container's init process often
// reaps no orphans, so they would stay in their group as zombies.
func adoptOrphans() {
	_ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) // if it is refused, the wait for the group is only longer
}
