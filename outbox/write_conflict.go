package outbox

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/database/nesting"
	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/stored"
)

var (
	//go:embed sql/insert_conflicts.sql
	insertConflictsSQL string
	//go:embed sql/insert_probe.sql
	insertProbeSQL string
	//go:embed sql/insert_until_conflict.sql
	insertUntilConflictSQL string
)

// errPosition reports a duplicate (shard, position). Only a sequence that was set back can cause it.
var errPosition = errors.New("another event already has its position: has the sequence of outbox.position been reset?")

// publishUntilConflict returns the first event that conflicts and all later ones, and writes the others. Only the first has a StoredID.
func (w *writer) publishUntilConflict(tx txcontext.Tx, topic string, messages []*message.Message, parse parser, limitIdle bool) (left []Conflict, err error) {
	err = w.each(tx, topic, messages, parse, func(ctx context.Context, part insertion) (err error) {
		rest := part.rows
		if len(left) == 0 {
			if rest, err = w.insertUntilConflict(ctx, tx, part, limitIdle); err != nil || len(rest) == 0 {
				return err
			}
			left, err = w.conflicts(ctx, tx, topic, rest[:1])
			rest = rest[1:]
		}
		for i := range rest {
			left = append(left, Conflict{EventID: rest[i].EventID})
		}
		return err
	})
	return left, err
}

// insertUntilConflict returns the rows that it has not written.
func (w *writer) insertUntilConflict(ctx context.Context, tx txcontext.Tx, part insertion, limitIdle bool) ([]stored.Event, error) {
	settings := "''"
	if limitIdle {
		settings = postgres.Tx{Idle: postgres.SettleTimeout}.Settings()
	} else if len(part.rows) == 1 {
		return w.insertNew(ctx, tx, part)
	}
	before, after, _ := strings.Cut(postgres.Statement(insertUntilConflictSQL, w.config.Schema), "{{values}}")
	after = strings.Replace(after, "{{settings}}", settings, 1)
	query := part.between(before, after)
	written, err := queryStrings(ctx, tx, query.Query, query.Args...)
	if err != nil {
		return nil, outboxdb.Explain(err)
	}
	w.trace(part.rows[:len(written)])
	return part.rows[len(written):], nil
}

// conflicts finds the stored events that the refused rows conflict with. It needs a separate statement, because the INSERT cannot
// see rows that were committed while it waited.
//
// In a serializable transaction, a read locks pages of an index, and so conflicts with unrelated writers of events. There the outbox
// is read only if an event was refused for its aggregate's version.
func (w *writer) conflicts(ctx context.Context, tx txcontext.Tx, topic string, refused []stored.Event) ([]Conflict, error) {
	n := len(refused)
	eventIDs, types, ids, eventTypes := make([]string, n), make([]string, n), make([]string, n), make([]string, n)
	versions := make([]int64, n)
	for i, row := range refused {
		eventIDs[i], types[i], ids[i], versions[i] = row.EventID, row.AggregateType, row.AggregateID, row.AggregateVersion
		eventTypes[i] = row.EventType
	}
	read := func(always bool) ([]sql.NullString, error) {
		return queryStrings(ctx, tx, postgres.Statement(insertConflictsSQL, w.config.Schema), pq.Array(eventIDs), topic, pq.Array(types),
			pq.Array(ids), pq.Array(versions), pq.Array(eventTypes), always)
	}
	there, err := read(postgres.IsAutocommit(tx)) // a probe needs a transaction
	if err == nil && len(there) == 0 {
		there, err = w.probe(ctx, tx, eventIDs)
	}
	if err == nil && slices.Contains(there, sql.NullString{}) {
		there, err = read(true)
	}
	if err != nil {
		return nil, err
	}
	conflicts := make([]Conflict, n)
	for i, row := range refused {
		if !there[i].Valid {
			return nil, fmt.Errorf("event_id %q: %w", row.EventID, errPosition)
		}
		conflicts[i] = Conflict{EventID: row.EventID, StoredID: there[i].String}
	}
	return conflicts, nil
}

// errProbed makes a probe roll back.
var errProbed = errors.New("probed")

// probe returns each of eventIDs if the outbox has it, and null otherwise.
func (w *writer) probe(ctx context.Context, tx txcontext.Tx, eventIDs []string) ([]sql.NullString, error) {
	var free []sql.NullString
	err := nesting.Target{Tx: tx}.Run(ctx, "look for conflicts", func(ctx context.Context) (err error) {
		if free, err = queryStrings(ctx, tx, postgres.Statement(insertProbeSQL, w.config.Schema), pq.Array(eventIDs)); err != nil {
			return err
		}
		return errProbed
	})
	if !errors.Is(err, errProbed) {
		return nil, err
	}
	there := make([]sql.NullString, len(eventIDs))
	for i, id := range eventIDs {
		if known := (sql.NullString{String: id, Valid: true}); !slices.Contains(free, known) {
			there[i] = known
		}
	}
	return there, nil
}
