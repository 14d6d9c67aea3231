//go:build unix

package entry

import (
	"os"

	"github.com/millrace-go/millrace/cmd/app/internal/cli"
)

// Main runs the command that the process's arguments name, and returns its exit code.
func Main() int { return cli.Main(os.Args[1:], os.Stdin, os.Stdout, os.Stderr) }
