package command

import (
	"cmp"
	"fmt"
	"os"
	"os/user"
	"runtime/debug"
	_ "time/tzdata" // an image may have no time zones, and times may name one
)

// The linker sets these for a release, and for a build without the repository's history. See .ci/binaries and the Dockerfile.
var version, revision string

// Version returns the tag that this executable was built from, or else the version that Go gave its module.
func Version() string {
	if info, ok := debug.ReadBuildInfo(); ok && version == "" {
		return info.Main.Version
	}
	return cmp.Or(version, "(devel)")
}

// Revision returns the commit that this executable was built from, or "" if it is unknown.
func Revision() string {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, s := range info.Settings {
			if s.Key == "vcs.revision" {
				return s.Value
			}
		}
	}
	return revision
}

// Actor returns the default for --actor, the name that the audit records. A container's user often has no name. The audit then gets
// the user's id and the host, which is the pod's name.
func Actor() string {
	if u, err := user.Current(); err == nil && u.Username != "" {
		return u.Username
	}
	host, _ := os.Hostname() // the id alone will do
	return fmt.Sprintf("uid-%d@%s", os.Getuid(), cmp.Or(host, "unknown"))
}
