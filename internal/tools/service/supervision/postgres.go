package supervision

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/millrace-go/millrace/internal/base/kind"
)

// Postgres is a running PostgreSQL server of this process. Its methods are safe for concurrent use.
type Postgres struct {
	config  PostgresConfig
	process *Process
}

// StartPostgres starts PostgreSQL and returns once it accepts connections. ctx limits only the start. The server runs
// until Stop or until this process ends. Only one server at a time can use a state directory. A second start waits a
// few seconds for the first server to stop, and then fails with ErrInUse.
//
// PostgreSQL refuses to run as root. For root the server runs as user 65534, who must be able to enter StateDir.
func StartPostgres(ctx context.Context, config PostgresConfig) (*Postgres, error) {
	config.setDefaults()
	if err := config.Validate(); err != nil {
		return nil, fmt.Errorf("service: invalid PostgresConfig: %w", err)
	}
	started, err := StartProcess(ctx, Spec{
		Kind:      KindPostgres,
		StateDir:  config.StateDir,
		Version:   config.Version,
		Settings:  config.Settings,
		Temporary: config.Temporary,
	})
	if err != nil {
		return nil, fmt.Errorf("service: start PostgreSQL: %w", err)
	}
	return &Postgres{config: config, process: started}, nil
}

// DSN is the address of the database "postgres" as a URL, understood by lib/pq and pgx alike. User and password are
// examples that protect nothing: the server listens on 127.0.0.1 alone.
func (p *Postgres) DSN() string { return p.process.Ready.Address }

// Source returns a human-readable description of the server's version and the origin of its binaries.
func (p *Postgres) Source() string { return p.process.Ready.Source }

// PID returns the server's process id, so that a test can kill the server.
func (p *Postgres) PID() int { return p.process.Ready.PID }

// Config returns the server's configuration, including defaults. Pass it to StartPostgres to restart the server.
func (p *Postgres) Config() PostgresConfig { return p.config }

// Stop ends every connection, shuts the server down and waits for it. It may be called again and then returns the
// same result. A server that was killed before counts as stopped.
func (p *Postgres) Stop() error {
	if err := p.process.Stop(); err != nil {
		return fmt.Errorf("service: stop PostgreSQL: %w", err)
	}
	return nil
}

// ErrInUse says that a running service holds the state directory.
var ErrInUse = kind.Conflict.New("state directory is in use by a running service")

// PostgresConfig says which PostgreSQL to start and where its data lives. The zero value starts the newest one found
// on this machine in DefaultStateDir.
type PostgresConfig struct {
	// StateDir holds the data, the logs and the port, so that a later start on the same directory continues with the
	// same data on the same address. Default: DefaultStateDir().
	StateDir string

	// Version is the major version wanted, "14" to "19". Default: the version of the data kept in StateDir, else the
	// one on PATH or under /usr/lib/postgresql, else a download of 18. A version that is not
	// installed is downloaded once and kept in the user's cache directory.
	Version string

	// Settings override this package's default run-time parameters, for example "max_connections". Values pass through a
	// shell, so they must not contain quotes, backslashes, '$' or '`'.
	Settings map[string]string

	// Temporary removes StateDir once the server has stopped, also when the parent process was killed.
	Temporary bool
}

func (c *PostgresConfig) setDefaults() {
	if c.StateDir == "" {
		c.StateDir = DefaultStateDir()
	}
}

// Validate names every field that can not work.
func (c PostgresConfig) Validate() error {
	var errs []error
	if _, known := downloads[c.Version]; c.Version != "" && !known {
		errs = append(errs, fmt.Errorf("Version: %q is none of %s", c.Version, strings.Join(slices.Sorted(maps.Keys(downloads)), ", ")))
	}
	for name, value := range c.Settings {
		if strings.ContainsAny(name+value, "\"'`$\\\n") {
			errs = append(errs, fmt.Errorf("Settings: %s has a quote, backslash, '$', '`' or newline", name))
		}
	}
	return errors.Join(errs...)
}
