package setup

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/database/privilege"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/process/outage"
)

const (
	// interval is the time between two looks while something is missing, and the limit of one look.
	interval = 2 * time.Second
	// maxNamed is the most missing privileges that an error names. A longer list would hide the remedy at the error's end.
	maxNamed = 5
)

var lines = outage.Lines{
	Begins: "The process is not ready, because the database lacks a migration or a grant",
	Lasts:  "The database still lacks a migration or a grant",
	Ends:   "The database has the tables and privileges that the process uses",
}

var errHidden = errors.New("the role may not read pg_description, which has the version of the tables")

// Check remembers and logs whether one process lacks a migration or a privilege. Fault reports only the gaps that stop its events.
// A Check is safe for concurrent use.
type Check struct {
	db     *sql.DB
	schema string
	base   func() Uses
	router atomic.Pointer[Router]
	logger watermill.LoggerAdapter

	log, stalls    outage.Log
	spare, refused sync.Once
	presence       sync.Once
	found          atomic.Pointer[finding] // nil until the database has answered
	passed         chan struct{}
	pass           func()
}

type finding struct {
	uses       Uses
	fault      error
	stopsRelay bool
}

// NewCheck does not contact the database. Each look calls uses, because a process can get consumers while it runs.
func NewCheck(db *sql.DB, schema string, uses func() Uses, logger watermill.LoggerAdapter) *Check {
	passed := make(chan struct{})
	return &Check{db: db, schema: schema, base: uses, logger: logger, passed: passed, pass: sync.OnceFunc(func() { close(passed) })}
}

// Router tells what only the router of a process knows about its consumers.
type Router struct {
	Features func() Features
	Topics   func() []string
}

// Follow makes each later look ask the router. Call it before Stall.
func (c *Check) Follow(router Router) { c.router.Store(&router) }

func (c *Check) uses() Uses {
	uses := c.base()
	if router := c.router.Load(); router != nil {
		uses.Features = router.Features()
	}
	return uses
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
	g, err := Lacking(ctx, on, c.schema, uses.privileges())
	if err := c.UnlessRefused(err); err != nil {
		return err
	}
	needed, spare := g.split(uses)
	fault := uses.fault(needed)
	c.found.Store(&finding{uses, fault, uses.Relay && g.installed && slices.ContainsFunc(needed.Privileges, stopsRelay)})
	c.log.Note(c.logger, lines, fault)
	if fault == nil {
		c.logSpare(uses, spare, g.hidden)
		c.pass()
	}
	return nil
}

// logSpare logs once what the database lacks or hides although events flow.
func (c *Check) logSpare(uses Uses, spare Gaps, hidden bool) {
	if spare.OnlyPresence() {
		c.presence.Do(func() {
			c.logger.Info("The database lacks a grant; events flow without it", watermill.LogFields{"error": spare.PresenceWarning()})
		})
	} else if lacking := uses.fault(spare); lacking != nil {
		c.spare.Do(func() {
			c.logger.Error("The database lacks a migration or a grant; events flow without it", lacking, nil)
		})
	}
	if hidden {
		c.logRefusal(errHidden)
	}
}

// UnlessRefused returns the error of a check, unless the role has no privilege to make that check. The first such refusal is logged.
func (c *Check) UnlessRefused(err error) error {
	if postgres.State(err) != postgres.InsufficientPrivilege {
		return err
	}
	c.logRefusal(err)
	return nil
}

func (c *Check) logRefusal(err error) {
	c.refused.Do(func() { c.logger.Error("The database refuses a check, so readiness and Health leave it out", err, nil) })
}

func stopsRelay(r privilege.Privilege) bool {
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
	case g.Outdated:
		return fmt.Errorf("schema %s: %w", g.schema, ErrOutdated)
	case len(names) > 0:
		if len(names) > maxNamed {
			names = append(names[:maxNamed], fmt.Sprintf("and %d more privileges", len(names)-maxNamed))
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
		c.logger.Debug("The tables and privileges were not checked", watermill.LogFields{"error": err.Error()})
	}
}

// Watch looks again while something is missing or unknown, and otherwise for a stall now and then, until ctx ends. It first calls
// await, which blocks while somebody else probes an unavailable database. It calls current each time, because a pipeline's Run can
// bring its Check after the watch has begun.
func Watch(ctx context.Context, current func() *Check, await func(context.Context) error) {
	searched := time.Now().Add(interval - stallInterval) // the first search follows the start
	for pause := time.Duration(0); backoff.Sleep(ctx, pause) == nil && await(ctx) == nil; pause = interval {
		c := current()
		if found := c.found.Load(); found == nil || found.fault != nil || found.uses != c.uses() {
			c.look(ctx)
		} else if time.Since(searched) >= stallInterval {
			searched = time.Now()
			c.lookForStall(ctx)
		}
	}
}

// AwaitRelay looks once, and then for as long as a relay's start would fail for want of a privilege or a function. It returns an error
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
