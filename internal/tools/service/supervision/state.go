package supervision

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// DefaultStateDir returns the default directory for the services' data, in the user's cache directory. PostgreSQL's user
// cannot enter root's home, so root uses the temporary directory instead. The name there includes the user id.
func DefaultStateDir() string {
	if cache, err := os.UserCacheDir(); err == nil && os.Geteuid() != 0 {
		return filepath.Join(cache, "millrace", "state")
	}
	return filepath.Join(os.TempDir(), "millrace-state-"+strconv.Itoa(os.Geteuid()))
}

// cacheDir is where downloads of a user are kept. It may not exist.
func cacheDir(stateDir string, owner *credential) string {
	if owner != nil {
		return filepath.Join("/var/cache", "millrace")
	}
	if cache, err := os.UserCacheDir(); err == nil {
		return filepath.Join(cache, "millrace")
	}
	return filepath.Join(stateDir, "cache")
}

// MakeDirs makes the directories of a service ahead of its start.
func (s Spec) MakeDirs() error {
	_, err := prepare(&s)
	return err
}

// prepare makes the directories of a service and, when it must run as another user, gives them to that user.
func prepare(s *Spec) (*credential, error) {
	var owner *credential
	if s.Kind == KindPostgres && os.Geteuid() == 0 {
		owner = &nobody
	}
	if err := os.MkdirAll(s.StateDir, 0o755); err != nil {
		return nil, err
	}
	if owner != nil {
		if err := owner.admit(s.StateDir, s.Temporary); err != nil {
			return nil, err
		}
	}
	if err := os.MkdirAll(s.dir(), 0o700); err != nil {
		return nil, err
	}
	s.CacheDir = cacheDir(s.StateDir, owner)
	if err := os.MkdirAll(s.CacheDir, 0o755); err != nil {
		s.CacheDir = s.Path("cache")
		if err := os.MkdirAll(s.CacheDir, 0o755); err != nil {
			return nil, err
		}
	}
	if owner == nil {
		return nil, nil
	}
	for _, dir := range []string{s.dir(), s.CacheDir} {
		if err := os.Lchown(dir, owner.uid, owner.gid); err != nil {
			return nil, err
		}
	}
	return owner, nil
}

// admit makes sure that the user can enter a state directory. It gives the user a private directory that holds only
// services, or a directory that the user must remove later. It never changes the parent directories.
func (c credential) admit(stateDir string, handOver bool) error {
	info, err := os.Stat(stateDir)
	if err != nil {
		return err
	}
	if !c.owns(info) {
		return fmt.Errorf("%s belongs to another user, who could redirect what root writes there: choose another state directory", stateDir)
	}
	for dir := filepath.Dir(stateDir); ; dir = filepath.Dir(dir) {
		if open, err := c.mayEnter(dir); err != nil {
			return err
		} else if !open {
			return fmt.Errorf("PostgreSQL can not run as root and user %d can not enter %s: choose a state directory outside", c.uid, dir)
		}
		if dir == filepath.Dir(dir) {
			break
		}
	}
	open, err := c.mayEnter(stateDir)
	if err != nil || open && !handOver {
		return err
	}
	entries, err := os.ReadDir(stateDir)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		switch Kind(entry.Name()) {
		case KindPostgres, KindEmbeddedKafka, KindRealKafka, KindConnect:
		default:
			return fmt.Errorf("PostgreSQL can not run as root and %s, which has other content, can not be given to user %d: choose another state directory", stateDir, c.uid)
		}
	}
	return os.Lchown(stateDir, c.uid, c.gid)
}

// QuoteTail is the end of a log file, ready to be appended to an error, and empty when there is none.
func QuoteTail(file string) string {
	const lines = 15
	content, err := os.ReadFile(file)
	if err != nil || len(content) == 0 {
		return ""
	}
	tail := strings.Split(strings.TrimRight(string(content), "\n"), "\n")
	tail = tail[max(0, len(tail)-lines):]
	return fmt.Sprintf("\nlast lines of %s:\n%s", file, strings.Join(tail, "\n"))
}

// Exists reports whether a file or directory is there.
func Exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
