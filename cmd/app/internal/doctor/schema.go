package doctor

import (
	"context"
	"database/sql"
	_ "embed"
	"strings"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/indexes"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/migrations"
)

//go:embed sql/shards.sql
var shardsSQL string

// newestSQL reads the newest applied migration, even if this program does not know it.
const newestSQL = `select coalesce(max(version_id) filter (where is_applied), 0) from {{schema}}.schema_version`

var schema = subject{
	names: []string{"schema.version", "schema.shards", "schema.rows", "schema.indexes", "schema.triggers"},
	needs: postgresService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		version, err := e.schemaVersion(ctx)
		if err != nil {
			return nil, err
		}
		shards, err := e.shardCount(ctx)
		if err != nil {
			shards = skipped("schema.shards", "%s", e.reason(ctx, err))
		}
		return []Check{version, shards, e.ownRows(ctx), e.validIndexes(ctx), e.enabledTriggers(ctx)}, nil
	},
}

func (e *examination) schemaVersion(ctx context.Context) (Check, error) {
	const name = "schema.version"
	status, err := migrations.Status(ctx, e.DB, migrations.Config{Schema: e.config.Schema})
	if err != nil {
		return Check{}, err
	}
	known, pending := status[len(status)-1].Version, 0
	for _, m := range status {
		if !m.Applied {
			pending++
		}
	}
	if pending == len(status) {
		var emptied bool
		if err := e.DB.QueryRowContext(ctx, e.sql("select to_regclass('{{schema}}.outbox') is not null")).Scan(&emptied); err != nil {
			return Check{}, err
		}
		if emptied {
			return failed(name, "%v", &postgres.EmptiedError{Schema: e.config.Schema, Tables: "schema_version"}), nil
		}
		return failed(name, "schema %s has no tables: run \"millrace migrate up\"", e.config.Schema), nil
	}
	var newest int64
	if err := e.DB.QueryRowContext(ctx, e.sql(newestSQL)).Scan(&newest); err != nil {
		return Check{}, err
	}
	switch {
	case newest > known:
		return failed(name, "version %d is newer than this program's %d: use the program that migrated it, or a newer one", newest, known), nil
	case pending > 0:
		return failed(name, "version %d, pending: %d: run \"millrace migrate up\"", newest, pending), nil
	}
	return ok(name, "version %d, nothing is pending", newest), nil
}

// ownRows checks the rows that migrations inserted.
func (e *examination) ownRows(ctx context.Context) Check {
	const name = "schema.rows"
	var tables string
	if err := e.DB.QueryRowContext(ctx, e.sql("select {{schema}}.emptied()")).Scan(&tables); err != nil {
		return skipped(name, "%s", e.reason(ctx, err))
	}
	if tables != "" && tables != "outbox_shard" { // schema.shards reports those
		return failed(name, "%v", &postgres.EmptiedError{Schema: e.config.Schema, Tables: tables})
	}
	return ok(name, "the control tables have their rows")
}

func (e *examination) validIndexes(ctx context.Context) Check {
	const name = "schema.indexes"
	problems, err := indexes.Invalid(ctx, e.DB, e.config.Schema)
	switch {
	case err != nil:
		return skipped(name, "%s", e.reason(ctx, err))
	case len(problems) > 0:
		return warning(name, "%s", strings.Join(problems, "; "))
	}
	return ok(name, "no index is invalid")
}

//go:embed sql/triggers.sql
var triggersSQL string

// enabledTriggers finds the triggers that a restore or a fixture loader has left disabled or weakened.
func (e *examination) enabledTriggers(ctx context.Context) Check {
	const name = "schema.triggers"
	remedies, err := postgres.Collect(ctx, e.DB, func(remedy *string) []any { return []any{remedy} },
		triggersSQL, e.config.Schema, pq.Array(e.objects.Functions))
	switch {
	case err != nil:
		return skipped(name, "%s", e.reason(ctx, err))
	case len(remedies) > 0:
		return warning(name, "some rules do not apply to each write, as after a restore with --disable-triggers. Run: %s", strings.Join(remedies, "; "))
	}
	return ok(name, "no trigger that keeps a rule is disabled")
}

// shardCount compares the three places that know how many shards there are: rows, their constraint, and the expression that
// gives an event its shard.
func (e *examination) shardCount(ctx context.Context) (Check, error) {
	const name = "schema.shards"
	var rows int
	var complete bool
	var checked, generated sql.NullInt64
	if err := e.DB.QueryRowContext(ctx, e.sql(shardsSQL), e.config.Schema).Scan(&rows, &complete, &checked, &generated); err != nil {
		return Check{}, err
	}
	switch {
	case !checked.Valid || !generated.Valid:
		return warning(name, "rows: %d, but the constraint of outbox_shard or the expression of outbox.shard is not the one that was migrated: compare with \"millrace migrate sql\"", rows), nil
	case !complete || int64(rows) != checked.Int64 || int64(rows) != generated.Int64:
		return failed(name, "rows: %d, constraint: %d, events are spread over: %d: events of a shard without row are never sent; restore the rows 0 to %d of outbox_shard with \"millrace migrate up\"",
			rows, checked.Int64, generated.Int64, generated.Int64-1), nil
	}
	return ok(name, "%d, in rows, constraint and the column shard", rows), nil
}

//go:embed sql/sequence.sql
var sequenceSQL string

var sequence = subject{
	names: []string{"schema.sequence", "schema.moved", "schema.sequence_cache"},
	needs: postgresService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		var name string
		var cache int64
		var readable bool
		var last, highest sql.NullInt64
		err := e.DB.QueryRowContext(ctx, e.sql(sequenceSQL), e.config.Schema+".outbox").Scan(&name, &cache, &readable, &last, &highest)
		if err != nil {
			return nil, err
		}
		found := []Check{ok("schema.sequence", "last position handed out: %d, highest in the outbox: %d", last.Int64, highest.Int64)}
		switch {
		case !readable:
			found[0] = skipped("schema.sequence", "this role may not look at %s: grant it SELECT; a relay cannot start without that right", name)
		case last.Int64 < highest.Int64:
			found[0] = failed("schema.sequence", "it would hand out %d again, the highest position is %d: %s",
				last.Int64+1, highest.Int64, postgres.RenewalStep(e.config.Schema))
		}
		found = append(found, e.renewed(ctx))
		if cache != 1 {
			return append(found, failed("schema.sequence_cache", "%d: each connection hands out positions of its own, far from the order of commits; run: alter sequence %s cache 1", cache, name)), nil
		}
		return append(found, ok("schema.sequence_cache", "1")), nil
	},
}

const behindSQL = `select coalesce(string_agg(name::text, ', '), '') from {{schema}}.sequences_in_use(false) where handed_out < highest`

// renewed looks for the traces of a move whose last step was left out.
func (e *examination) renewed(ctx context.Context) Check {
	const name = "schema.moved"
	var behind string
	if err := e.DB.QueryRowContext(ctx, e.sql(behindSQL)).Scan(&behind); err != nil {
		return skipped(name, "%s", e.reason(ctx, err))
	}
	if behind != "" {
		return failed(name, "%s would hand out numbers that are in use: %s", behind, postgres.RenewalStep(e.config.Schema))
	}
	var foreign bool
	if err := e.DB.QueryRowContext(ctx, e.sql("select {{foreign_ids}}")).Scan(&foreign); err != nil {
		return skipped(name, "%s", e.reason(ctx, err))
	}
	if foreign {
		return warning(name, "rows bear transaction ids of another cluster: %s", postgres.RenewalStep(e.config.Schema))
	}
	return ok(name, "all sequences and transaction ids fit the rows")
}
