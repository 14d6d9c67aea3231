// Package relayprocess runs relays as child processes, so that the caller can kill them and measure their resources. A child is
// this executable, started with "run --roles relay".
package relayprocess

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/millrace-go/millrace/internal/tools/child"
)

// Config says what a process works on.
type Config struct {
	// Role is a role of "millrace run". The default is "relay".
	Role        string
	DatabaseURL string
	Schema      string
	// Environment holds more variables, such as "MILLRACE_RELAY_LEASE=2s". They override the parent's variables.
	Environment []string
	// Log gets the standard output and standard error of the process.
	Log io.Writer
}

// Start starts a process. It ends with Stop, Kill, or this process.
func Start(config Config) (*child.Process, error) {
	role := cmp.Or(config.Role, "relay")
	command, err := child.Self("run", "--roles", role)
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", role, err)
	}
	command.Env = append(slices.DeleteFunc(os.Environ(), func(variable string) bool {
		return strings.HasPrefix(variable, "MILLRACE_DATABASE_URL_FILE=") // not both
	}), "MILLRACE_DATABASE_URL="+config.DatabaseURL, "MILLRACE_SCHEMA="+config.Schema, "MILLRACE_LISTEN=127.0.0.1:0")
	command.Env = append(command.Env, config.Environment...)
	command.Stdout, command.Stderr = config.Log, config.Log
	return child.Start(role, command)
}

// Brokers returns the entry for Config.Environment that sets the brokers.
func Brokers(brokers []string) string { return "MILLRACE_KAFKA_BROKERS=" + strings.Join(brokers, ",") }
