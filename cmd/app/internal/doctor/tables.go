package doctor

import (
	"context"
	"database/sql"
	_ "embed"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

const (
	// Some tables have a few rows that are updated all the time. They exceed this size only if vacuum cannot clean up.
	maxSmallTable = 8 << 20
	// Some dead rows from rolled-back transactions are normal. This many are not.
	manyDeadRows = 10_000
)

//go:embed sql/tables.sql
var tablesSQL string

// table holds PostgreSQL's statistics for one table.
type table struct {
	name                                         string
	autovacuum, unlogged                         bool
	live, dead, inserted, updated, deleted, size int64
}

var tables = subject{
	names: []string{"tables.autovacuum", "tables.updated", "tables.dead_rows", "tables.bloat", "tables.logged"},
	needs: postgresService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		running := false
		all, err := postgres.Collect(ctx, e.DB, func(t *table) []any {
			return []any{&running, &t.name, &t.autovacuum, &t.live, &t.dead, &t.inserted, &t.updated, &t.deleted, &t.size, &t.unlogged}
		}, tablesSQL, e.config.Schema)
		if err != nil {
			return nil, err
		}
		if len(all) == 0 {
			return nil, fmt.Errorf(`schema %s has no tables: run "millrace migrate up"`, e.config.Schema)
		}
		return []Check{autovacuum(running, all), updated(all), deadRows(all), bloat(all), logged(all)}, nil
	},
}

// listed joins the texts that show returns, and leaves out empty ones.
func listed(all []table, show func(table) string) string {
	var some []string
	for _, t := range all {
		if text := show(t); text != "" {
			some = append(some, text)
		}
	}
	return strings.Join(some, ", ")
}

func isLog(t table) bool { return t.name == "outbox" || t.name == "outbox_receipt_batch" }

func isSmall(t table) bool {
	return slices.Contains([]string{"outbox_shard", "outbox_relay", "outbox_lane", "outbox_control"}, t.name)
}

func autovacuum(running bool, all []table) Check {
	const name = "tables.autovacuum"
	if !running {
		return warning(name, "autovacuum or track_counts is off: dead rows stay and every poll is slower; turn both on")
	}
	off := listed(all, func(t table) string {
		if t.autovacuum {
			return ""
		}
		return t.name
	})
	if off != "" {
		return warning(name, "disabled for %s: run: alter table ... reset (autovacuum_enabled)", off)
	}
	return ok(name, "enabled for every table")
}

// named returns the statistics of one table, or zeros if there is no such table.
func named(all []table, name string) table {
	for _, t := range all {
		if t.name == name {
			return t
		}
	}
	return table{}
}

func updated(all []table) Check {
	// Retention shortens a row of receipts when it deletes some of its events, so at most once for each deleted event.
	// An erasure updates each of its events once.
	own := map[string]int64{"outbox_receipt_batch": named(all, "outbox").deleted, "outbox": named(all, "erased_event").inserted}
	changed := listed(all, func(t table) string {
		if !isLog(t) || t.updated <= own[t.name] {
			return ""
		}
		return fmt.Sprintf("%s %d", t.name, t.updated-own[t.name])
	})
	if changed != "" {
		return warning("tables.updated", "rows that were updated: %s. Find the program that updates them, because the relay may send the old content", changed)
	}
	return ok("tables.updated", "no more events and receipts were updated than erasures and retention explain")
}

func deadRows(all []table) Check {
	many := listed(all, func(t table) string {
		if !isLog(t) || t.dead < manyDeadRows || t.dead < t.live/5 {
			return ""
		}
		return fmt.Sprintf("%s %d beside %d", t.name, t.dead, t.live)
	})
	if many != "" && named(all, "outbox").deleted >= manyDeadRows {
		return warning("tables.dead_rows", "dead rows: %s; retention leaves them until the next vacuum: if they stay, see horizon.*", many)
	}
	if many != "" {
		return warning("tables.dead_rows", "dead rows: %s; many transactions roll back, or vacuum can not remove them: see horizon.*, then vacuum", many)
	}
	return ok("tables.dead_rows", "few in outbox and outbox_receipt_batch")
}

func bloat(all []table) Check {
	large := listed(all, func(t table) string {
		if !isSmall(t) || t.size <= maxSmallTable {
			return ""
		}
		return fmt.Sprintf("%s %d MiB for %d rows", t.name, t.size>>20, t.live)
	})
	if large != "" {
		return warning("tables.bloat", "%s: vacuum could not clean up in time: see horizon.*, then run vacuum full on it, at a time when its readers and writers can wait", large)
	}
	return ok("tables.bloat", "outbox_shard, outbox_relay, outbox_lane and outbox_control are small")
}

// durable lists the tables without whose rows events are lost, repeated or reordered.
var durable = []string{
	"outbox", "outbox_receipt_batch", "outbox_parked", "outbox_lane", "outbox_shard", "aggregate_version", "inbox", "inbox_key", "external_effect",
}

func logged(all []table) Check {
	unlogged := listed(all, func(t table) string {
		if !t.unlogged || !slices.Contains(durable, t.name) {
			return ""
		}
		return t.name
	})
	if unlogged != "" {
		return warning("tables.logged", "a crash or failover empties the unlogged tables %s: at a time when their readers and writers can wait, run: alter table ... set logged", unlogged)
	}
	return ok("tables.logged", "events, receipts and inbox rows survive a crash")
}

// maxHolders limits how many of the transactions that block vacuum a check names.
const maxHolders = 3

//go:embed sql/horizon.sql
var horizonSQL string

// preparedSQL lists the prepared transactions of every database, with their age in milliseconds.
const preparedSQL = `select gid, database, (extract(epoch from clock_timestamp() - prepared) * 1000)::bigint from pg_prepared_xacts order by prepared limit 100`

// holder is a session or a prepared transaction that holds the horizon back.
type holder struct {
	who string
	age time.Duration
}

var horizon = subject{
	names: []string{"horizon.transactions"},
	needs: postgresService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		const name = "horizon.transactions"
		var holders []holder
		hidden := 0
		err := postgres.Each(ctx, e.DB, horizonSQL, nil, func(scan postgres.Scan) error {
			var pid int
			var application, database, state string
			var writes bool
			var age sql.NullInt64
			if err := scan(&pid, &application, &database, &state, &writes, &age); err != nil {
				return err
			}
			if !age.Valid {
				hidden++
				return nil
			}
			does := "reads"
			if writes {
				does = "writes"
			}
			holders = append(holders, holder{fmt.Sprintf("pid %d (%s in %s, %s, %s)", pid, application, database, state, does), milliseconds(age.Int64)})
			return nil
		})
		if err != nil {
			return nil, err
		}
		check := e.holding(name, holders,
			"an open writing transaction slows the relays and blocks vacuum. If it is no backup or migration, and its work may roll back, end it with pg_terminate_backend(pid). Set idle_in_transaction_session_timeout")
		if hidden > 0 {
			check.Detail += fmt.Sprintf("; this role cannot see the age of %d more: grant it pg_read_all_stats", hidden)
		}
		return []Check{check}, nil
	},
}

var prepared = subject{
	names: []string{"horizon.prepared"},
	needs: postgresService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		var holders []holder
		err := postgres.Each(ctx, e.DB, preparedSQL, nil, func(scan postgres.Scan) error {
			var gid, database string
			var age int64
			if err := scan(&gid, &database, &age); err != nil {
				return err
			}
			holders = append(holders, holder{fmt.Sprintf("%q in %s", gid, database), milliseconds(age)})
			return nil
		})
		if err != nil {
			return nil, err
		}
		return []Check{e.holding("horizon.prepared", holders,
			"an unfinished prepared transaction blocks vacuum. Run COMMIT PREPARED or ROLLBACK PREPARED, as its coordinator has decided")}, nil
	},
}

// holding checks the age of the oldest holder. The holders are sorted oldest first.
func (e *examination) holding(name string, holders []holder, remedy string) Check {
	if len(holders) == 0 {
		return ok(name, "no transaction blocks vacuum")
	}
	if holders[0].age <= e.config.LongTransaction {
		return ok(name, "the oldest is %s old; the warning starts at %s", rounded(holders[0].age), e.config.LongTransaction)
	}
	var named []string
	for _, h := range holders[:min(len(holders), maxHolders)] {
		if h.age > e.config.LongTransaction {
			named = append(named, fmt.Sprintf("%s for %s", h.who, rounded(h.age)))
		}
	}
	return warning(name, "%s: %s", strings.Join(named, ", "), remedy)
}

func rounded(d time.Duration) time.Duration {
	if d < time.Minute {
		return d.Round(time.Millisecond)
	}
	return d.Round(time.Second)
}
