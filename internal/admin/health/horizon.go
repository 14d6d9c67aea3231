package health

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"time"
)

// manyTransactions is the age at which a replica's horizon is too old.
const manyTransactions = 1_000_000

const (
	// slotsSQL reads by how many transactions each replication slot holds dead rows back.
	slotsSQL = `select slot_name, case when active then 'active' else 'inactive' end, greatest(age(xmin), age(catalog_xmin)) from pg_replication_slots order by 3 desc nulls last limit 100`
	// standbysSQL reads the same for each connected standby. The age is null unless the standby has hot_standby_feedback and no slot.
	standbysSQL = `select coalesce(nullif(application_name, ''), 'pid ' || pid), 'active', age(backend_xmin) from pg_stat_replication order by 3 desc nulls last limit 100`
)

func (e *examination) slots(ctx context.Context) Result {
	return e.replicas(ctx, slotsSQL, "replication slots",
		"restart their readers. Use pg_drop_replication_slot() only if a reader is gone for good, because a stopped connector or standby would lose its changes")
}

func (e *examination) standbys(ctx context.Context) Result {
	return e.replicas(ctx, standbysSQL, "standbys with feedback",
		"end the long queries there, or turn hot_standby_feedback off")
}

// replicas checks how far replication holds the horizon back. The age is in transactions, and null if nothing is held back.
func (e *examination) replicas(ctx context.Context, statement, what, remedy string) Result {
	type replica struct {
		who, state string
		age        sql.NullInt64
	}
	all := e.rows(ctx, func(r *replica) []any { return []any{&r.who, &r.state, &r.age} }, statement)
	holding := slices.DeleteFunc(all, func(r replica) bool { return !r.age.Valid })
	var bad []string
	for _, r := range holding {
		if r.state != "active" || r.age.Int64 > manyTransactions {
			bad = append(bad, fmt.Sprintf("%s (%s, %d transactions behind)", r.who, r.state, r.age.Int64))
		}
	}
	if len(bad) > 0 {
		return warning("dead rows stay because of %s: %s", some(bad, ", "), remedy)
	}
	return ok("%s that hold the horizon back: %d", what, len(holding))
}

// preparedSQL lists the prepared transactions of every database, with their age in milliseconds.
const preparedSQL = `select to_json(gid)::text || ' in ' || database, (extract(epoch from clock_timestamp() - prepared) * 1000)::bigint from pg_prepared_xacts order by prepared limit 100`

// holder is a session or a prepared transaction that holds the horizon back.
type holder struct {
	who string
	age sql.NullInt64 // milliseconds; null if this role may not see it
}

func (h *holder) fields() []any { return []any{&h.who, &h.age} }

func (e *examination) horizon(ctx context.Context) Result {
	all := e.rows(ctx, (*holder).fields, e.file("horizon"))
	visible := slices.DeleteFunc(all, func(h holder) bool { return !h.age.Valid })
	r := e.holding(visible,
		"an open writing transaction slows the relays and blocks vacuum. If it is no backup or migration, and its work may roll back, end it with pg_terminate_backend(pid). Set idle_in_transaction_session_timeout")
	if hidden := len(all) - len(visible); hidden > 0 {
		r.Detail += fmt.Sprintf("; this role cannot see the age of %d more: grant it pg_read_all_stats", hidden)
	}
	return r
}

func (e *examination) prepared(ctx context.Context) Result {
	return e.holding(e.rows(ctx, (*holder).fields, preparedSQL),
		"an unfinished prepared transaction blocks vacuum. Run COMMIT PREPARED or ROLLBACK PREPARED, as its coordinator has decided")
}

// holding checks the age of the oldest holder. The holders are sorted oldest first.
func (e *examination) holding(holders []holder, remedy string) Result {
	var old []string
	for _, h := range holders {
		if age := milliseconds(h.age.Int64); age > e.config.LongTransaction {
			old = append(old, fmt.Sprintf("%s for %s", h.who, rounded(age)))
		}
	}
	switch {
	case old != nil:
		return warning("%s: %s", some(old, ", "), remedy)
	case len(holders) == 0:
		return ok("no transaction blocks vacuum")
	}
	return ok("the oldest is %s old; the warning starts at %s", rounded(milliseconds(holders[0].age.Int64)), e.config.LongTransaction)
}

func rounded(d time.Duration) time.Duration {
	if d < time.Minute {
		return d.Round(time.Millisecond)
	}
	return d.Round(time.Second)
}
