package service

import (
	"context"

	"github.com/millrace-go/millrace/internal/tools/service/supervised"
)

type (
	// Postgres is a running PostgreSQL server of this process.
	Postgres = supervised.Postgres
	// PostgresConfig says which PostgreSQL to start and where its data lives.
	PostgresConfig = supervised.PostgresConfig
)

// ErrInUse says that a running service holds the state directory.
var ErrInUse = supervised.ErrInUse

// StartPostgres starts PostgreSQL and returns once it accepts connections.
func StartPostgres(ctx context.Context, config PostgresConfig) (*Postgres, error) {
	return supervised.StartPostgres(ctx, config)
}

// DefaultStateDir returns the default directory for the services' data.
func DefaultStateDir() string { return supervised.DefaultStateDir() }

// Alive reports whether a process is running.
func Alive(pid int) bool { return supervised.Alive(pid) }
