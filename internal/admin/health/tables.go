package health

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
)

const (
	// Some tables have a few rows that are updated all the time. They exceed this size only if vacuum cannot clean up.
	maxSmallTable = 8 << 20
	// Some dead rows from rolled-back transactions are normal. This many are not.
	manyDeadRows = 10_000
)

// table holds PostgreSQL's statistics for one table.
type table struct {
	name                                         string
	vacuumRuns, autovacuum, unlogged             bool
	live, dead, inserted, updated, deleted, size int64
}

func (e *examination) tables(ctx context.Context) []table {
	all := e.rows(ctx, func(t *table) []any {
		return []any{&t.vacuumRuns, &t.name, &t.autovacuum, &t.live, &t.dead, &t.inserted, &t.updated, &t.deleted, &t.size, &t.unlogged}
	}, e.file("tables"), e.config.Schema)
	if len(all) == 0 {
		e.err = cmp.Or(e.err, fmt.Errorf(`schema %s has no tables: run "millrace migrate up"`, e.config.Schema))
	}
	return all
}

// listed describes the tables that match.
func listed(all []table, match func(table) bool, describe func(table) string) string {
	var texts []string
	for _, t := range all {
		if match(t) {
			texts = append(texts, describe(t))
		}
	}
	return strings.Join(texts, ", ")
}

func nameOf(t table) string { return t.name }

func isLog(t table) bool { return t.name == "outbox" || t.name == "outbox_receipt_batch" }

func isSmall(t table) bool {
	return slices.Contains([]string{"outbox_shard", "outbox_relay", "outbox_lane", "outbox_control"}, t.name)
}

func autovacuum(all []table) Result {
	if slices.ContainsFunc(all, func(t table) bool { return !t.vacuumRuns }) {
		return warning("autovacuum or track_counts is off: dead rows stay and every poll is slower; turn both on")
	}
	if off := listed(all, func(t table) bool { return !t.autovacuum }, nameOf); off != "" {
		return warning("disabled for %s: run: alter table ... reset (autovacuum_enabled)", off)
	}
	return ok("enabled for every table")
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

func updated(all []table) Result {
	// Retention shortens a row of receipts when it deletes some of its events, so at most once for each deleted event.
	// An erasure updates each of its events once.
	own := map[string]int64{"outbox_receipt_batch": named(all, "outbox").deleted, "outbox": named(all, "erased_event").inserted}
	changed := listed(all, func(t table) bool { return isLog(t) && t.updated > own[t.name] }, func(t table) string {
		return fmt.Sprintf("%s %d", t.name, t.updated-own[t.name])
	})
	if changed != "" {
		return warning("rows that were updated: %s. Find the program that updates them, because the relay may send the old content", changed)
	}
	return ok("no more events and receipts were updated than erasures and retention explain")
}

func deadRows(all []table) Result {
	many := listed(all, func(t table) bool { return isLog(t) && t.dead >= max(manyDeadRows, t.live/5) }, func(t table) string {
		return fmt.Sprintf("%s %d beside %d", t.name, t.dead, t.live)
	})
	if many != "" && named(all, "outbox").deleted >= manyDeadRows {
		return warning("dead rows: %s; retention leaves them until the next vacuum: if they stay, see horizon.*", many)
	}
	if many != "" {
		return warning("dead rows: %s; many transactions roll back, or vacuum can not remove them: see horizon.*, then vacuum", many)
	}
	return ok("few in outbox and outbox_receipt_batch")
}

func bloat(all []table) Result {
	large := listed(all, func(t table) bool { return isSmall(t) && t.size > maxSmallTable }, func(t table) string {
		return fmt.Sprintf("%s %d MiB for %d rows", t.name, t.size>>20, t.live)
	})
	if large != "" {
		return warning("%s: vacuum could not clean up in time: see horizon.*, then run vacuum full on it, at a time when its readers and writers can wait", large)
	}
	return ok("outbox_shard, outbox_relay, outbox_lane and outbox_control are small")
}

// durable lists the tables without whose rows events are lost, repeated or reordered.
var durable = []string{
	"outbox", "outbox_receipt_batch", "outbox_parked", "outbox_lane", "outbox_shard", "aggregate_version", "inbox", "inbox_key", "external_effect",
}

func logged(all []table) Result {
	if unlogged := listed(all, func(t table) bool { return t.unlogged && slices.Contains(durable, t.name) }, nameOf); unlogged != "" {
		return warning("a crash or failover empties the unlogged tables %s: at a time when their readers and writers can wait, run: alter table ... set logged", unlogged)
	}
	return ok("events, receipts and inbox rows survive a crash")
}
