package health

import (
	"context"
	"database/sql"
	"errors"
	"regexp"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// connections judges the pool that pipeline.Open would open with the same URL.
func (e *examination) connections(ctx context.Context) Result {
	if e.take(e.pooled(ctx)) {
		return ok("the pooler limits the server's connections")
	}
	pool, err := postgres.ParseServicePool(e.config.DatabaseURL)
	if err != nil {
		return e.skip(ctx, err)
	}
	limit := e.take(postgres.ReadConnectionLimit(ctx, e.DB))
	if err := limit.Check(int(pool.MaxConns), true); err != nil {
		return warning("%v; give this command the service's URL to check it", err)
	}
	return ok("%s, which is enough for two processes with a pool of %d", limit, pool.MaxConns)
}

// rdsProxy matches the endpoints of Amazon RDS Proxy. Only the name reveals it, because a pinned session looks like a direct one.
var rdsProxy = regexp.MustCompile(`\.proxy-[a-z0-9]+\.[a-z0-9-]+\.rds\.amazonaws\.com`)

func (e *examination) pooler(ctx context.Context) Result {
	if !e.config.ListenElsewhere && rdsProxy.MatchString(e.config.DirectURL) {
		return warning("the address is that of an RDS Proxy, which pins each session that sends PREPARE: set NoPrepare for consumers, and connect relays directly")
	}
	if e.take(e.pooled(ctx)) {
		return ok("a pooler in transaction mode is in between: listen on the server's own address; with lib/pq say binary_parameters=yes, with pgx default_query_exec_mode=exec; if it pins sessions, as RDS Proxy does, set NoPrepare for consumers")
	}
	return ok("each connection has a server process of its own: direct, or a pooler in session mode")
}

// pooled reports whether connections share server processes. It holds two connections and asks each repeatedly for its process id.
// Without a pooler, each connection always names its own process. A pool with one process gives both the same id. In a larger pool,
// the id changes within three questions on one connection, or in the order of questions below.
func (e *examination) pooled(ctx context.Context) (shared bool, err error) {
	var connections [2]*sql.Conn
	for n := range connections {
		if connections[n], err = e.DB.Conn(ctx); err != nil {
			return false, err
		}
		defer func() { err = errors.Join(err, connections[n].Close()) }()
	}
	var processes [2]int
	for n, asked := range []int{0, 1, 0, 0, 1, 1, 0, 1, 0} {
		var process int
		if err := connections[asked].QueryRowContext(ctx, "select pg_backend_pid()").Scan(&process); err != nil {
			return false, err
		}
		if n < len(processes) {
			processes[asked] = process
		}
		if process != processes[asked] || processes[0] == processes[1] {
			return true, nil
		}
	}
	return false, nil
}
