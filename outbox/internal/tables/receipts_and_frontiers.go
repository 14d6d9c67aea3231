package tables

// This file stores a relay's progress. A receipt records that the broker has acknowledged an event. A frontier records how far a shard,
// a part of the outbox, is finished, so that its next owner can continue there.
//
// A relay may have lost a shard without knowing it. So each write carries two values. The token proves that the relay owns the shard, and
// the anchor identifies the running database. After a takeover, a restart or a failover, the write changes nothing.

import (
	"context"
	"database/sql"
	_ "embed"
	"fmt"
	"slices"
	"strconv"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/outbox/internal/engine"
)

var (
	//go:embed sql/settle.sql
	settleSQL string
	//go:embed sql/settle_each.sql
	settleEachSQL string
	//go:embed sql/frontier_store.sql
	storeSQL string
	//go:embed sql/claim_release.sql
	releaseSQL string
)

// settleWaitSQL waits until all running writes of receipts for these shards have ended. A write can still run on the server after its
// connection was lost. Every such write holds a key share lock on the shard's row, which FOR UPDATE must wait for.
const settleWaitSQL = `select 1 from {{schema}}.outbox_shard where shard = any($1::smallint[]) order by shard for update`

// ProgressStore writes receipts and frontiers.
type ProgressStore struct {
	db                 *sql.DB
	direct             *Direct // the relay's own connection, with prepared statements; may be nil
	settle, settleEach string
	settleWait         string
	storeFrontiers     string
	releaseShards      string
	anchor             string
}

// NewProgressStore returns a ProgressStore that writes only while the database has this anchor. own may be nil.
func NewProgressStore(db *sql.DB, own *Direct, schema, anchor string) ProgressStore {
	return ProgressStore{
		db: db, direct: own, settle: loadSQL(settleSQL, schema), settleEach: loadSQL(settleEachSQL, schema),
		settleWait: loadSQL(settleWaitSQL, schema), storeFrontiers: loadSQL(storeSQL, schema),
		releaseShards: loadSQL(releaseSQL, schema), anchor: anchor,
	}
}

// directReceipts is the most receipts that are written on the relay's own connection. A larger write goes to the pool, so that it does
// not delay the next read. It would also gain little from a prepared statement.
const directReceipts = 500

// Receipts writes the receipts of acknowledged events. It returns the shards that the relay still owns, and writes nothing in the
// others.
//
// Usually one fast statement, settle.sql, writes them all. The slower settle_each.sql checks each event, and is used for:
//   - Events that may have a receipt already, because an earlier write got no answer (Item.Doubtful).
//   - The events of a shard in which the fast statement did not write every receipt.
//   - Parked events, which were set aside earlier and have a row in outbox_parked.
//
// Do not mix parked and other events in one call.
func (s ProgressStore) Receipts(ctx context.Context, items []*engine.Item) (mine map[int16]bool, err error) {
	if slices.ContainsFunc(items, func(i *engine.Item) bool { return i.Parked != nil || i.Doubtful }) {
		return s.again(ctx, items, func(i *engine.Item) bool { return i.Doubtful })
	}
	// mine has the shards that the relay still owns. doubtful has the owned shards in which settle.sql has not written every receipt.
	mine, doubtful := map[int16]bool{}, map[int16]bool{}
	args, row := s.settleArgs(items), func(scan postgres.Scan) error {
		var shard int16
		var written bool
		err := scan(&shard, &written)
		mine[shard] = true
		if !written {
			doubtful[shard] = true
		}
		return err
	}
	var ok, tried bool // tried without ok means that the write returned an error, but may have committed
	if len(items) <= directReceipts {
		ok, tried = s.direct.write(ctx, s.settle, args, row)
	}
	switch {
	case !tried:
		if err := postgres.Each(ctx, s.db, s.settle, args, row); err != nil {
			return nil, fmt.Errorf("settle: %w", err)
		}
	case !ok || len(mine) == 0: // the direct connection may have reached another server
		return s.again(ctx, items, func(*engine.Item) bool { return !ok })
	}
	if len(doubtful) == 0 {
		return mine, nil
	}
	var rest []*engine.Item
	for _, i := range items {
		if doubtful[i.Event.Shard] {
			rest = append(rest, i)
		}
	}
	held, err := s.each(ctx, rest)
	for shard := range doubtful {
		mine[shard] = held[shard]
	}
	return mine, err
}

// Receipts are stored in groups. One row has receipts from one bucket, a range of 1,024 positions in the outbox. Shifting a position by
// bucketBits gives its bucket. It must match "position >> 10" in SQL.
const bucketBits = 10

// receiptRow collects the receipts of one shard and bucket.
type receiptRow struct {
	highest                                  *engine.Item
	positions, partitions, offsets, attempts array
}

// array is a PostgreSQL array of numbers in text form, without the closing brace.
type array []byte

func (a *array) add(n int64) {
	separator := byte(',')
	if len(*a) == 0 {
		separator = '{'
	}
	*a = strconv.AppendInt(append(*a, separator), n, 10)
}

func (a array) text() string { return string(a) + "}" }

// settleArgs returns the parameters of settle.sql.
func (s ProgressStore) settleArgs(items []*engine.Item) []any {
	owners := make([]*engine.Shard, len(items))
	rows := map[engine.Place]*receiptRow{}
	var r *receiptRow
	var last engine.Place
	for k, i := range items {
		owners[k] = i.Shard
		if bucket := (engine.Place{Shard: i.Event.Shard, Position: i.Position >> bucketBits}); r == nil || bucket != last { // neighbours usually share a bucket
			if r, last = rows[bucket], bucket; r == nil {
				r = &receiptRow{highest: i}
				rows[bucket] = r
			}
		}
		if r.highest.Position < i.Position {
			r.highest = i
		}
		r.positions.add(i.Position)
		r.partitions.add(int64(i.Receipt.Partition))
		r.offsets.add(i.Receipt.Offset)
		r.attempts.add(int64(i.Attempts))
	}
	n := len(rows)
	of, highest := make([]int64, 0, n), make([]int64, 0, n)
	positions, partitions, offsets, attempts, ids := make([]string, 0, n), make([]string, 0, n), make([]string, 0, n), make([]string, 0, n), make([]string, 0, n)
	for bucket, r := range rows {
		of, highest, ids = append(of, int64(bucket.Shard)), append(highest, r.highest.Position), append(ids, r.highest.EventID)
		positions, partitions = append(positions, r.positions.text()), append(partitions, r.partitions.text())
		offsets, attempts = append(offsets, r.offsets.text()), append(attempts, r.attempts.text())
	}
	return append(tokensOf(owners), s.anchor, pq.Array(of), pq.Array(positions), pq.Array(partitions), pq.Array(offsets),
		pq.Array(attempts), pq.Array(highest), pq.Array(ids))
}

// again writes a receipt for each item that has none yet. An event is doubtful if an earlier write of its receipt got no answer. The
// earlier write may still be running, so this method first waits for it to end. Otherwise the method would not see the receipts of the
// earlier write, and would write them a second time.
//
// A pooler can still deliver the earlier write after this one. So a query that counts receipts must count distinct positions.
func (s ProgressStore) again(ctx context.Context, items []*engine.Item, doubtful func(*engine.Item) bool) (mine map[int16]bool, err error) {
	var shards []int64
	for _, i := range items {
		if doubtful(i) {
			shards = append(shards, int64(i.Event.Shard))
		}
	}
	if len(shards) > 0 {
		if _, err := postgres.Exec(ctx, s.db, s.settleWait, pq.Array(shards)); err != nil {
			return nil, fmt.Errorf("settle: wait for an earlier write: %w", err)
		}
	}
	return s.each(ctx, items)
}

// each writes receipts with a separate check for every event.
func (s ProgressStore) each(ctx context.Context, items []*engine.Item) (mine map[int16]bool, err error) {
	n := len(items)
	owners := make([]*engine.Shard, n)
	of, positions, partitions, offsets, attempts := make([]int64, n), make([]int64, n), make([]int64, n), make([]int64, n), make([]int64, n)
	ids, topics := make([]string, n), make([]string, n)
	for k, i := range items {
		owners[k] = i.Shard
		of[k], positions[k], ids[k], attempts[k] = int64(i.Event.Shard), i.Position, i.EventID, int64(i.Attempts)
		partitions[k], offsets[k] = int64(i.Receipt.Partition), i.Receipt.Offset
		if i.Parked != nil {
			attempts[k] += int64(i.Parked.Attempts)
			topics[k] = i.Parked.Topic
		}
	}
	mine, err = shardSet(ctx, s.db, s.settleEach, append(tokensOf(owners), s.anchor,
		pq.Array(of), pq.Array(positions), pq.Array(ids), pq.Array(partitions), pq.Array(offsets), pq.Array(attempts), pq.Array(topics))...)
	if err != nil {
		return nil, fmt.Errorf("settle each: %w", err)
	}
	return mine, nil
}

// tokensOf returns the distinct tokens of the shards as parameters.
func tokensOf(shards []*engine.Shard) []any {
	var tokens []engine.Token
	seen := map[*engine.Shard]bool{}
	for n, s := range shards {
		if (n == 0 || s != shards[n-1]) && !seen[s] {
			seen[s] = true
			tokens = append(tokens, s.Token)
		}
	}
	return tokenArgs(tokens)
}

// tokenArgs returns three array parameters: shards, claim_ids and claim_versions.
func tokenArgs(tokens []engine.Token) []any {
	var shards, versions []int64
	var claims []string
	for _, t := range tokens {
		shards, claims, versions = append(shards, int64(t.Shard)), append(claims, t.ClaimID), append(versions, t.ClaimVersion)
	}
	return []any{pq.Array(shards), pq.Array(claims), pq.Array(versions)}
}

// shardSet runs a statement that returns shards.
func shardSet(ctx context.Context, db *sql.DB, query string, args ...any) (map[int16]bool, error) {
	set := map[int16]bool{}
	err := postgres.Each(ctx, db, query, args, func(scan postgres.Scan) error {
		var shard int16
		err := scan(&shard)
		set[shard] = true
		return err
	})
	return set, err
}

// Store writes the shards' frontiers.
func (s ProgressStore) Store(ctx context.Context, shards []engine.TokenFrontier) error {
	return s.exec(ctx, s.direct, "store how far the shards are read", s.storeFrontiers, shards)
}

// Release gives up the ownership of the shards, so that another relay can claim them.
func (s ProgressStore) Release(ctx context.Context, shards []engine.TokenFrontier) error {
	return s.exec(ctx, nil, "release shards", s.releaseShards, shards)
}

// exec runs query with the tokens and frontiers of the shards. It tries direct first, which may be nil, and then the pool. The query also
// gets a flag "well" for each shard, which is true if the owner has made progress or has nothing to send.
func (s ProgressStore) exec(ctx context.Context, direct *Direct, what, query string, of []engine.TokenFrontier) error {
	if len(of) == 0 {
		return nil
	}
	tokens, well := make([]engine.Token, len(of)), make([]bool, len(of))
	positions, snapshots := make([]int64, len(of)), make([]string, len(of))
	for n, t := range of {
		tokens[n], snapshots[n], positions[n], well[n] = t.Token, t.Snapshot, t.Position, t.Well
	}
	args := append(tokenArgs(tokens), pq.Array(snapshots), pq.Array(positions), s.anchor, pq.Array(well))
	if ok, _ := direct.write(ctx, query, args, nil); ok { // writing a frontier twice does no harm
		return nil
	}
	if _, err := postgres.Exec(ctx, s.db, query, args...); err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	return nil
}
