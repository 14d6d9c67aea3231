package adopt

import (
	"context"
	_ "embed"
	"slices"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

var (
	//go:embed sql/polls.sql
	pollsSQL string
	//go:embed sql/reads.sql
	readsSQL string
)

// hasOldRowSQL looks for a row that a subscriber could be given.
const hasOldRowSQL = `select exists (select from {{table}} where transaction_id < pg_snapshot_xmin(pg_current_snapshot()))`

const (
	// lookPause is the time between two looks at the tables.
	lookPause = 500 * time.Millisecond

	// quietTime is how long a table without a subscriber shows no use. watermill-sql polls once a second by default.
	quietTime = 3 * time.Second

	// lateScans is how long a stopped subscriber can still raise a table's count of scans. An idle session of PostgreSQL reports
	// its statistics after 10 s.
	lateScans = 11 * time.Second
)

// stillRead is the report's text for a table that has a subscriber.
const stillRead = "A subscriber still reads table %s, and would get no more messages after an import. If it is yours, stop it first. " +
	"If it belongs to another service, leave its topic out of --only."

// use is what one look shows of a table's readers.
type use struct {
	at    time.Time
	polls string // changes at once when a subscriber locks its offsets row
	scans int64  // PostgreSQL's delayed count of all readers' scans; 0 if the field polls is enough
	busy  bool   // a subscriber's transaction is open, as it is while a handler runs
}

// watched is a table that may still turn out to have a subscriber.
type watched struct {
	source
	hasOldRow  bool // without one, PostgreSQL may finish a poll before it locks the offsets row
	last       use
	quietSince time.Time
}

// subscribedTables watches the tables that an import would take over, and returns the names of those that a subscriber reads.
// It takes quietTime if nobody reads them. It blocks no subscriber and no writer.
func (j *job) subscribedTables(ctx context.Context, tables []source) (names []string, err error) {
	open, err := j.beginWatch(ctx, tables)
	if err != nil {
		return nil, err
	}
	began := time.Now()
	for len(open) > 0 {
		j.app.Progress().Doing("looking for running subscribers")
		if err := backoff.Sleep(ctx, lookPause); err != nil {
			return nil, err
		}
		asked := time.Now()
		uses, err := j.look(ctx, open)
		if err != nil {
			return nil, err
		}
		var undecided []watched
		for i, w := range open {
			now := uses[i]
			used := now.busy || w.last.busy || now.scans != w.last.scans
			if now.polls != w.last.polls || used && w.last.at.Sub(began) > lateScans {
				names = append(names, w.quoted)
				continue
			}
			if used {
				w.quietSince = now.at
			}
			w.last = now
			if asked.Sub(w.quietSince) < quietTime {
				undecided = append(undecided, w)
			}
		}
		open = undecided
	}
	slices.Sort(names)
	return names, nil
}

// beginWatch takes the first look. It leaves out the imported tables, whose old subscribers have nothing more to lose.
func (j *job) beginWatch(ctx context.Context, tables []source) (open []watched, err error) {
	for _, s := range tables {
		if s.fires {
			continue
		}
		w := watched{source: s}
		if s.kind == kindOffset {
			if err := postgres.QueryRow(ctx, j.db, j.on(s, hasOldRowSQL)).Scan(&w.hasOldRow); err != nil {
				return nil, err
			}
		}
		open = append(open, w)
	}
	if len(open) == 0 {
		return nil, nil
	}
	uses, err := j.look(ctx, open)
	if err != nil {
		return nil, err
	}
	for i, first := range uses {
		open[i].last, open[i].quietSince = first, first.at
	}
	return open, nil
}

// look returns the use of each table. It must not read a messages table, or it would see its own scans.
func (j *job) look(ctx context.Context, tables []watched) ([]use, error) {
	var messages, offsets []string
	for _, w := range tables {
		messages = append(messages, w.quoted)
		offsets = append(offsets, w.rules.Offsets)
	}
	type reads struct {
		scans            int64
		locking, reading bool
	}
	all, err := postgres.Collect(ctx, j.db, func(r *reads) []any { return []any{&r.scans, &r.locking, &r.reading} },
		readsSQL, pq.Array(messages), pq.Array(offsets))
	if err != nil {
		return nil, err
	}
	uses := make([]use, len(tables))
	for i, w := range tables {
		var pollsLock bool
		if w.kind == kindOffset {
			if err := postgres.QueryRow(ctx, j.db, j.on(w.source, pollsSQL)).Scan(&uses[i].polls, &pollsLock); err != nil {
				return nil, err
			}
		}
		uses[i].at = time.Now()
		uses[i].busy = all[i].locking
		// Plain reads may come from a dashboard, so they count only where a poll can leave no other trace.
		if !pollsLock || !w.hasOldRow {
			uses[i].scans = all[i].scans
			uses[i].busy = all[i].locking || all[i].reading
		}
	}
	return uses, nil
}
