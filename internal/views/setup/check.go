package setup

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/process/outage"
	"github.com/millrace-go/millrace/migrations"
)

const (
	// interval is the time between two looks while something is missing, and the limit of one look.
	interval = 2 * time.Second
	// maxNamed keeps the step in sight if a role has no rights at all.
	maxNamed = 5
)

var lines = outage.Lines{
	Begins: "The process is not ready, because the database lacks a migration or a grant",
	Lasts:  "The database still lacks a migration or a grant",
	Ends:   "The database has the tables and rights that the process uses",
}

// Check remembers and logs whether one process lacks a migration or a right. It is safe for concurrent use.
type Check struct {
	db     *sql.DB
	schema string
	uses   func() Uses
	logger watermill.LoggerAdapter

	log    outage.Log
	found  atomic.Pointer[finding] // nil until the database has answered
	passed chan struct{}
	pass   func()
}

type finding struct {
	uses       Uses
	fault      error
	stopsRelay bool
}

// NewCheck does not contact the database. Each look calls uses, because a process can get consumers while it runs.
func NewCheck(db *sql.DB, schema string, uses func() Uses, logger watermill.LoggerAdapter) *Check {
	passed := make(chan struct{})
	return &Check{db: db, schema: schema, uses: uses, logger: logger, passed: passed, pass: sync.OnceFunc(func() { close(passed) })}
}

// Fault returns what the latest answer of the database has found missing, with the step that mends it. Otherwise it returns nil.
func (c *Check) Fault() error {
	if found := c.found.Load(); found != nil {
		return found.fault
	}
	return nil
}

// Passed returns a channel that is closed once a look has found nothing missing.
func (c *Check) Passed() <-chan struct{} { return c.passed }

// Ask renews Fault, with two statements on the catalogs. Its own error means that the database has not answered.
func (c *Check) Ask(ctx context.Context, on postgres.Querier) error {
	uses := c.uses()
	g, err := Lacking(ctx, on, c.schema, uses.rights())
	if err != nil {
		return err
	}
	fault := uses.fault(g)
	c.found.Store(&finding{uses, fault, uses.Relay && g.installed && slices.ContainsFunc(g.Rights, stopsRelay)})
	c.log.Note(c.logger, lines, fault)
	if fault == nil {
		c.pass()
	}
	return nil
}

func stopsRelay(r migrations.Right) bool {
	return r.Kind == schemaKind || among(relayStart, r) && r.Privilege != "UPDATE"
}

func (u Uses) fault(g Gaps) error {
	var flags []string
	for _, purpose := range u.purposes() {
		flags = append(flags, fmt.Sprintf("--%s %s", purpose, g.role))
	}
	switch names := g.Names(); {
	case flags == nil:
		return nil
	case g.Outdated, g.version.Valid && g.version.Int64 < format:
		return fmt.Errorf("schema %s: %w", g.schema, ErrOutdated)
	case len(names) > 0:
		if len(names) > maxNamed {
			names = append(names[:maxNamed], fmt.Sprintf("and %d more rights", len(names)-maxNamed))
		}
		return fmt.Errorf(`role %s lacks %s: as the owner of the tables, run "millrace migrate up". If no migration is pending, `+
			`run "millrace migrate grants %s --apply", and add the role's other purposes`, g.role, strings.Join(names, ", "), strings.Join(flags, " "))
	}
	return nil
}

// look is Ask on the pool, for a short time. It leaves an unavailable database to others to report.
func (c *Check) look(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, interval)
	defer cancel()
	if err := c.Ask(ctx, c.db); err != nil {
		c.logger.Debug("The tables and rights were not checked", watermill.LogFields{"error": err.Error()})
	}
}

// Watch looks again while something is missing or unknown, until ctx ends. It first calls await, which blocks while somebody else
// probes an unavailable database. It calls current each time, because a pipeline's Run can bring its Check after the watch has begun.
func Watch(ctx context.Context, current func() *Check, await func(context.Context) error) {
	for pause := time.Duration(0); backoff.Sleep(ctx, pause) == nil && await(ctx) == nil; pause = interval {
		c := current()
		if found := c.found.Load(); found == nil || found.fault != nil || found.uses != c.uses() {
			c.look(ctx)
		}
	}
}

// AwaitRelay looks once, and then for as long as a relay's start would fail for want of a right or a function. It returns an error
// only if ctx ends that wait. It does not wait for a schema without tables, which may be a wrong address.
func (c *Check) AwaitRelay(ctx context.Context) error {
	for {
		c.look(ctx)
		if found := c.found.Load(); found == nil || !found.stopsRelay {
			return nil
		}
		if err := backoff.Sleep(ctx, interval); err != nil {
			return err
		}
	}
}

type checkKey struct{}

// With lets a pipeline give its Check to the router's Run. Only the pipeline knows its broker.
func With(ctx context.Context, c *Check) context.Context {
	return context.WithValue(ctx, checkKey{}, c)
}

// From returns the Check of With, or nil.
func From(ctx context.Context) *Check {
	c, _ := ctx.Value(checkKey{}).(*Check)
	return c
}
