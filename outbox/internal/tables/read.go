package tables

// This file reads the next events from the outbox for a relay. Begin with Reader.Plan.
//
// Each event has a number, its position, but transactions do not commit in the order of positions. So the relay remembers a frontier:
// the highest position that it has read, and the PostgreSQL snapshot of that read. The next read returns the new events above this
// position, and the late events: those at or below it that had not committed in the snapshot. For example, if 7 commits after 8 was
// read, 7 is late.
//
// A lane is a part of the outbox with its own frontier. Each shard is a lane, and a topic that has fallen behind in a shard gets a lane
// of its own. The anchor identifies the running database, and changes with a restart or a failover.

import (
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/stored"
	"github.com/millrace-go/millrace/outbox/internal/engine"
)

var (
	//go:embed sql/read.sql
	readSQL string
	//go:embed sql/read_late.sql
	readLateSQL string
	//go:embed sql/read_large.sql
	readLargeSQL string
	//go:embed sql/records.sql
	recordsSQL string
)

// rangeLimit bounds the search for late events in an ordinary read. The search goes through ranges of transaction ids. Each transaction
// that was open in the frontier's snapshot is one range, and all younger transactions together form one more range.
//
// The read examines at most rangeLimit rows of each range. If a range reaches the limit, read_late.sql reads the late events page by
// page. A fixed limit keeps PostgreSQL's query plan the same, however large the table is.
const rangeLimit = 200

// lateWindow is how many positions a page of late events examines.
const lateWindow = 2 * engine.LateLimit

// Reader reads the outbox for one session of a relay. It returns only events that the synchronous standby has, if there is one.
type Reader struct {
	db          *sql.DB
	direct      *Direct // the relay's own connection, which is faster than the pool; may be nil
	query, late string
	large       string
	recent      string
	function    *recentFunction
	quick       *quickRead
	anchor      string
	schema      string
}

// NewReader returns a Reader whose reads fail with ErrAnchor if the database has another anchor. own may be nil.
func NewReader(db *sql.DB, own *Direct, schema, anchor string) Reader {
	return Reader{db: db, direct: own, query: loadSQL(readSQL+standbyRow, schema), late: loadSQL(readLateSQL+standbyRow, schema),
		large: loadSQL(readLargeSQL, schema), recent: loadSQL(readRecentSQL+standbyRow, schema),
		function: &recentFunction{call: loadSQL(callRecentSQL+standbyRow, schema)}, quick: &quickRead{query: loadSQL(readQuickSQL+standbyRow, schema)},
		anchor: anchor, schema: schema}
}

// Plan returns a function that runs the read p. An ordinary read returns new and late events. If p has a DrainSnapshot, the read returns
// only one page of late events. Plan copies the lanes' frontiers first, so the engine may change them while the read runs.
func (r Reader) Plan(p engine.ReadPlan) func(ctx context.Context) (engine.ReadResult, error) {
	n := len(p.Lanes)
	shards, positions, groups, wanted := make([]int64, n), make([]int64, n), make([]int64, n), make([]int64, n)
	topics, excluded := make([]string, n), make([]string, n)
	// Lanes with the same snapshot form a group, and share one search for late events. snapshots and highest have each group's snapshot
	// and highest position. Groups are numbered from 1, like the elements of an SQL array.
	var snapshots []string
	var highest []int64
	group := map[string]int64{}
	for k, l := range p.Lanes {
		g, ok := group[l.Read.Snapshot]
		if !ok {
			snapshots, highest = append(snapshots, l.Read.Snapshot), append(highest, 0)
			g = int64(len(snapshots))
			group[l.Read.Snapshot] = g
		}
		highest[g-1] = max(highest[g-1], l.Read.Position)
		shards[k], positions[k], groups[k], wanted[k] = int64(l.Shard.Token.Shard), l.Read.Position, g, int64(p.Wanted[k])
		topics[k], excluded[k] = l.Topic, l.Excluded()
	}
	query, args := r.query, []any{pq.Array(shards), pq.Array(positions), pq.Array(groups), pq.Array(snapshots)}
	if p.DrainSnapshot == "" {
		each := func(rows int) int64 { return p.MaxBytes / 2 / int64(max(rows, 1)) } // bytes for one event; new and late events get half each
		args = append(args, pq.Array(wanted), pq.Array(p.Upto), each(p.Rows), p.MaxLate, rangeLimit,
			pq.Array(topics), pq.Array(excluded), pq.Array(highest), each(p.MaxLate))
	} else {
		query, args = r.late, append(args, p.DrainSnapshot, p.DrainAfter, p.MaxLate, p.MaxBytes, pq.Array(topics), pq.Array(excluded), pq.Array(highest), lateWindow)
	}
	return func(ctx context.Context) (engine.ReadResult, error) {
		a, err := r.ask(ctx, query, args, p.Rows)
		if err != nil {
			return engine.ReadResult{}, err
		}
		return r.complete(ctx, a, p.MaxBytes)
	}
}

// complete finishes a read. It drops the events beyond maxBytes, and fetches the content of the large events that remain. It then waits
// until a synchronous standby has the events, so that the relay sends nothing that a failover could undo.
func (r Reader) complete(ctx context.Context, a answer, maxBytes int64) (engine.ReadResult, error) {
	res := a.ReadResult
	if len(res.Items) > 0 {
		r.direct.foundEvents()
	}
	res.Fit(maxBytes)
	err := r.readLarge(ctx, res.Items)
	if err == nil && a.hasStandby && len(res.Items) > 0 {
		err = r.AwaitStandby(ctx)
	}
	return res, err
}

// readLarge fetches the large events, for which the read returned only shard, position and size. Fetching them costs a second round trip.
// During this round trip, the relay may need twice the memory of one read.
func (r Reader) readLarge(ctx context.Context, items []*engine.Item) error {
	var at []int
	var shards, positions []int64
	for n, i := range items {
		if i.EventID == "" {
			at, shards, positions = append(at, n), append(shards, int64(i.Event.Shard)), append(positions, i.Position)
		}
	}
	if len(at) == 0 {
		return nil
	}
	res, err := r.ask(ctx, r.large, []any{pq.Array(shards), pq.Array(positions)}, len(at))
	if err != nil {
		return err
	}
	if len(res.Items) != len(at) {
		return fmt.Errorf("read: %d of %d large events are gone", len(at)-len(res.Items), len(at))
	}
	for _, i := range res.Items {
		n := at[i.Lane]
		i.Lane, i.Late = items[n].Lane, items[n].Late
		items[n] = i
	}
	return nil
}

// answer is what one statement has returned.
type answer struct {
	engine.ReadResult
	shards []int16 // the shard of each entry in Claims; nil if Claims has one entry for each lane
	passed int     // counts the rows that stand for an event that is not to be sent; they use up the row limit too

	unusual bool  // readQuickSQL has left an event out
	file    int64 // see quickRead.file

	hasStandby bool // the database has a synchronous standby, which the read must wait for
}

// ask runs a read on the relay's own connection, or on the pool if the own connection is missing or fails. expected is the likely
// number of events.
func (r Reader) ask(ctx context.Context, query string, args []any, expected int) (answer, error) {
	if res, ok := r.askDirect(ctx, query, args, expected); ok {
		return res, nil
	}
	return r.askPool(ctx, query, args, expected)
}

// askDirect runs a read on the relay's own connection. It returns false if the caller should use the pool instead.
func (r Reader) askDirect(ctx context.Context, query string, args []any, expected int) (answer, bool) {
	rows, ok := r.direct.query(ctx, query, args) //nolint:rowserrcheck // scan checks it
	if !ok {
		return answer{}, false
	}
	res, err := r.scan(&postgres.Rows{Rows: rows}, expected)
	if err != nil {
		r.direct.failed()
	}
	return res, err == nil
}

func (r Reader) askPool(ctx context.Context, query string, args []any, expected int) (answer, error) {
	var res answer
	read := func(on postgres.Querier) error {
		rows, err := postgres.Query(ctx, on, query, args...)
		if err != nil {
			return fmt.Errorf("read: %w", err)
		}
		res, err = r.scan(rows, expected)
		return err
	}
	var err error
	if query == r.late {
		err = rareRead.Run(ctx, r.db, func(tx *sql.Tx) error { return read(tx) })
	} else {
		err = read(r.db)
	}
	return res, err
}

// scan decodes the rows of a read. Each has two columns, which may be null: head describes the whole read, and raw is one event.
func (r Reader) scan(rows *postgres.Rows, expected int) (answer, error) {
	defer rows.Close()
	res := answer{Items: make([]*engine.Item, 0, min(expected, 4096))}
	for rows.Next() {
		var head sql.NullString
		var raw sql.RawBytes
		if err := rows.Scan(&head, &raw); err != nil {
			return answer{}, fmt.Errorf("read: %w", err)
		}
		if head.String == standbyMark {
			res.hasStandby = true
		} else if head.Valid {
			if err := readHead(&res, head.String, r.anchor); err != nil {
				return answer{}, err
			}
		}
		if raw == nil {
			if !head.Valid {
				res.passed++
			}
			continue
		}
		if len(raw) == 0 {
			res.unusual = true
			continue
		}
		i, err := readItem(raw)
		if err != nil {
			return answer{}, fmt.Errorf("read: %w", err)
		}
		res.Items = append(res.Items, i)
	}
	if err := rows.Err(); err != nil {
		return answer{}, fmt.Errorf("read: %w", err)
	}
	return res, nil
}

const namedFields = 4 // fields in the placeholder of a large event

// readItem decodes an event. For a large event, the row is only a placeholder, and the item's EventID stays empty until readLarge. The
// row's first field is the number of its lane, counted from 1, and negative for a late event.
func readItem(raw []byte) (i *engine.Item, err error) {
	row, err := stored.ReadWire(raw)
	if err != nil {
		return nil, err
	}
	lane := row.Num()
	if row.Len() == namedFields {
		i = &engine.Item{}
		i.Event.Shard, i.Position, i.Size = int16(row.Num()), row.Num(), row.Num() //nolint:gosec // a smallint
	} else {
		delay := row.Num()
		i = itemOf(&row)
		i.Delay = delay
	}
	i.Late = lane < 0
	i.Lane = int(max(lane, -lane)) - 1
	return i, row.End()
}

// readHead decodes the row that describes the whole read, and checks the anchor.
func readHead(r *answer, head, anchor string) error {
	var h struct {
		Snapshot, Anchor string
		Version, Timer   int64
		Searched, File   int64
		Claims, Highest  []int64
		Gaps             []int64
		Shards           []int16
		Late, Free       int
		Owners           [][3]int64 // Shards, Claims and Free in one
	}
	if err := json.Unmarshal([]byte(head), &h); err != nil {
		return fmt.Errorf("read: %w", err)
	}
	if h.Anchor != anchor {
		return ErrAnchor
	}
	for _, o := range h.Owners {
		h.Shards, h.Claims, h.Free = append(h.Shards, int16(o[0])), append(h.Claims, o[1]), h.Free+int(o[2]) //nolint:gosec // a smallint
	}
	r.file = h.File
	r.Snapshot, r.Version, r.Claims, r.Highest, r.Late = h.Snapshot, h.Version, h.Claims, h.Highest, h.Late
	r.GapEnds, r.LastTimer, r.FreeShards, r.shards, r.Searched = h.Gaps, h.Timer, h.Free, h.Shards, h.Searched
	return nil
}

// itemOf reads the columns of an event. The event's size is that of its payload and metadata, plus 200 bytes for everything else.
func itemOf(row *stored.Wire) *engine.Item {
	i := &engine.Item{}
	i.Position = row.Read(&i.Event)
	i.Size = int64(200 + len(i.Payload) + len(i.Metadata))
	return i
}

// ReadAt reads the events at these positions of a shard, sent or not, with the edits of operators.
func ReadAt(ctx context.Context, db *sql.DB, schema string, shard int16, positions []int64) (items []*engine.Item, err error) {
	err = postgres.Each(ctx, db, loadSQL(recordsSQL, schema), []any{shard, pq.Array(positions)}, func(scan postgres.Scan) error {
		i, err := scanParked(scan)
		items = append(items, i)
		return err
	})
	return items, err
}

// loadSQL fills in a statement's schema, and the columns of an event for {{event}}.
func loadSQL(template, schema string) string {
	return postgres.Statement(strings.ReplaceAll(template, "{{event}}", stored.Columns), schema)
}
