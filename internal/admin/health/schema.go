package health

import (
	"context"
	"database/sql"
	"strings"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/admin/reading"
	"github.com/millrace-go/millrace/internal/database/indexes"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/migrations"
)

// newestSQL reads the newest applied migration, even if this program does not know it.
const newestSQL = `select coalesce(max(version_id) filter (where is_applied), 0) from {{schema}}.schema_version`

func (e *examination) schemaVersion(ctx context.Context) Result {
	status, err := migrations.Status(ctx, e.DB, migrations.Config{Schema: e.config.Schema})
	if err != nil {
		return e.skip(ctx, err)
	}
	known, pending := status[len(status)-1].Version, 0
	for _, m := range status {
		if !m.Applied {
			pending++
		}
	}
	if pending == len(status) {
		var emptied bool
		e.row(ctx, "select to_regclass('{{schema}}.outbox') is not null")(&emptied)
		if emptied {
			return failed("%v", &postgres.EmptiedError{Schema: e.config.Schema, Tables: "schema_version"})
		}
		return failed("schema %s has no tables: run \"millrace migrate up\"", e.config.Schema)
	}
	var newest int64
	e.row(ctx, newestSQL)(&newest)
	switch {
	case newest > known:
		return failed("version %d is newer than this program's %d: use the program that migrated it, or a newer one", newest, known)
	case pending > 0:
		return failed("version %d, pending: %d: run \"millrace migrate up\"", newest, pending)
	}
	return ok("version %d, nothing is pending", newest)
}

// ownRows checks the rows that migrations inserted.
func (e *examination) ownRows(ctx context.Context) Result {
	var tables string
	e.row(ctx, "select {{schema}}.emptied()")(&tables)
	if tables != "" && tables != "outbox_shard" { // schema.shards reports those
		return failed("%v", &postgres.EmptiedError{Schema: e.config.Schema, Tables: tables})
	}
	return ok("the control tables have their rows")
}

func (e *examination) validIndexes(ctx context.Context) Result {
	if problems := e.take(indexes.Invalid(ctx, e.DB, e.config.Schema)); len(problems) > 0 {
		return warning("%s", strings.Join(problems, "; "))
	}
	return ok("no index is invalid")
}

// enabledTriggers finds the triggers that a restore or a fixture loader has left disabled or weakened.
func (e *examination) enabledTriggers(ctx context.Context) Result {
	if remedies := e.rows(ctx, reading.Column[string], e.file("triggers"), e.config.Schema, pq.Array(e.objects.Functions)); len(remedies) > 0 {
		return warning("some rules do not apply to each write, as after a restore with --disable-triggers. Run: %s", strings.Join(remedies, "; "))
	}
	return ok("no trigger that keeps a rule is disabled")
}

// shardCount compares the three places that know how many shards there are: rows, their constraint, and the expression that
// gives an event its shard.
func (e *examination) shardCount(ctx context.Context) Result {
	var rows int
	var complete bool
	var checked, generated sql.NullInt64
	e.row(ctx, e.file("shards"), e.config.Schema)(&rows, &complete, &checked, &generated)
	switch {
	case !checked.Valid || !generated.Valid:
		return warning("rows: %d, but the constraint of outbox_shard or the expression of outbox.shard is not the one that was migrated: compare with \"millrace migrate sql\"", rows)
	case !complete || int64(rows) != checked.Int64 || int64(rows) != generated.Int64:
		return failed("rows: %d, constraint: %d, events are spread over: %d: events of a shard without row are never sent; restore the rows 0 to %d of outbox_shard with \"millrace migrate up\"",
			rows, checked.Int64, generated.Int64, generated.Int64-1)
	}
	return ok("%d, in rows, constraint and the column shard", rows)
}

// positions is the state of the sequence of the outbox's positions.
type positions struct {
	schema, name  string
	cache         int64
	readable      bool
	last, highest sql.NullInt64
}

func (e *examination) sequence(ctx context.Context) positions {
	p := positions{schema: e.config.Schema}
	e.row(ctx, e.file("sequence"), p.schema+".outbox")(&p.name, &p.cache, &p.readable, &p.last, &p.highest)
	return p
}

func (p positions) checkNext() Result {
	switch {
	case !p.readable:
		return skipped("this role may not look at %s: grant it SELECT; a relay cannot start without that privilege", p.name)
	case p.last.Int64 < p.highest.Int64:
		return failed("it would hand out %d again, the highest position is %d: %s", p.last.Int64+1, p.highest.Int64, postgres.RenewalStep(p.schema))
	}
	return ok("last position handed out: %d, highest in the outbox: %d", p.last.Int64, p.highest.Int64)
}

func (p positions) checkCache() Result {
	if p.cache != 1 {
		return failed("%d: each connection hands out positions of its own, far from the order of commits; run: alter sequence %s cache 1", p.cache, p.name)
	}
	return ok("1")
}

const behindSQL = `select coalesce(string_agg(name::text, ', '), '') from {{schema}}.sequences_in_use(false) where handed_out < highest`

// renewed looks for the traces of a move whose last step was left out.
func (e *examination) renewed(ctx context.Context) Result {
	var behind string
	e.row(ctx, behindSQL)(&behind)
	if behind != "" {
		return failed("%s would hand out numbers that are in use: %s", behind, postgres.RenewalStep(e.config.Schema))
	}
	var foreign bool
	e.row(ctx, "select {{foreign_ids}}")(&foreign)
	if foreign {
		return warning("rows bear transaction ids of another cluster: %s", postgres.RenewalStep(e.config.Schema))
	}
	return ok("all sequences and transaction ids fit the rows")
}
