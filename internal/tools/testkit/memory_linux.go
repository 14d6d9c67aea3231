package testkit

import "golang.org/x/sys/unix"

// memoryDir returns a directory in memory with room for the largest tests, or "" for the usual temporary directory.
// Each test copies a database of several hundred files, which is much faster there.
func memoryDir() string {
	const dir, room = "/dev/shm", 8 << 30
	var fs unix.Statfs_t
	if unix.Statfs(dir, &fs) != nil || fs.Flags&(unix.ST_NOEXEC|unix.ST_RDONLY) != 0 || float64(fs.Bavail)*float64(fs.Bsize) < room {
		return ""
	}
	return dir
}
