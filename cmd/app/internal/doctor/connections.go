package doctor

import (
	"context"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// connections judges the pool that pipeline.Open would open with the same URL.
var connections = subject{
	names: []string{"postgres.connections"},
	needs: postgresService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		const name = "postgres.connections"
		pooled, err := e.pooled(ctx)
		if err != nil {
			return nil, err
		}
		if pooled {
			return []Check{ok(name, "the pooler limits the server's connections")}, nil
		}
		pool, err := postgres.ParseServicePool(e.config.DatabaseURL)
		if err != nil {
			return nil, err
		}
		limit, err := postgres.ReadConnectionLimit(ctx, e.DB)
		if err != nil {
			return nil, err
		}
		if err := limit.Check(int(pool.MaxConns), true); err != nil {
			return []Check{warning(name, "%v; give this command the service's URL to check it", err)}, nil
		}
		return []Check{ok(name, "%s, which is enough for two processes with a pool of %d", limit, pool.MaxConns)}, nil
	},
}
