package ledger

import (
	"cmp"
	"context"
	_ "embed"
	"fmt"
	"math"
	"sync"

	"github.com/lib/pq"
)

var (
	//go:embed sql/scope_late.sql
	scopeLateSQL string
	//go:embed sql/scope_tallied.sql
	scopeTalliedSQL string
	//go:embed sql/scope_records.sql
	scopeRecordsSQL string
	//go:embed sql/page_events.sql
	pageEventsSQL string
	//go:embed sql/page_receipts.sql
	pageReceiptsSQL string
	//go:embed sql/page_exceptions.sql
	pageExceptionsSQL string
)

const (
	// tallyBits makes a block of tallies 1,024 positions, like a bucket of receipts. A run reads a block whole or not at all.
	tallyBits = 10
	// sliceShare makes the slice a sixteenth of the new records, so that its cost stays in proportion.
	sliceShare = 16
)

// scope is what a run reads of the outbox and the topics, besides the exceptions of its base.
type scope struct {
	Positions spans            `json:"positions"`
	Offsets   map[string]spans `json:"offsets"`    // by partition
	Slice     span             `json:"slice"`      // the positions whose events must be in the topic again, although they are proven
	SliceSize int64            `json:"slice_size"` // how many events, records, inbox rows and operations are read again
	InboxRows int64            `json:"inbox_rows"` // an estimate
}

// blocks returns the positions of blocks.
func blocks(numbers []int64) []span {
	list := make([]span, len(numbers))
	for i, n := range numbers {
		list[i] = span{n << tallyBits, (n + 1) << tallyBits}
	}
	return list
}

// unproven returns the blocks that have events which the base has not seen.
func (r *run) unproven(ctx context.Context) (spans, error) {
	top := r.plan.Base.Top >> tallyBits << tallyBits
	var late []int64
	err := r.surveyByIndex(ctx, &late, scopeLateSQL, r.plan.Base.Snapshot, top)
	return union(append(blocks(late), span{top, math.MaxInt64})...), err
}

// setScope decides what the run reads. If that would be about everything, it does without its base.
func (r *run) setScope(ctx context.Context, unproven spans) error {
	p := &r.plan
	p.Offsets, p.Proof.Partitions = map[string]spans{}, map[string]partitionMark{}
	var fresh, past int64
	if p.Base != nil {
		for _, t := range p.Topics {
			then := p.Base.Partitions[partitionName(t.Topic, t.Partition)]
			fresh, past = fresh+t.End-max(then.End, t.Start), past+max(then.Next-t.Start, 0)
		}
		if p.Broker != kafkaBroker {
			fresh = p.Proof.Top - p.Base.Top
		}
		p.SliceSize = max(int64(r.config.PageSize), fresh/sliceShare)
	}
	if p.Base == nil || !p.Incremental || max(p.Base.Events, past) <= p.SliceSize && p.InboxRows <= r.inboxSlice() {
		p.Base, p.Positions, p.Slice = nil, spans{{0, math.MaxInt64}}, span{}
		for _, t := range p.Topics {
			p.Offsets[partitionName(t.Topic, t.Partition)] = union(span{t.Start, t.End})
		}
		return nil
	}
	if err := r.scopeEvents(ctx, unproven); err != nil {
		return fmt.Errorf("tallies: %w", err)
	}
	if err := r.scopeRecords(ctx, partsOf(past, p.SliceSize)); err != nil {
		return fmt.Errorf("flagged records: %w", err)
	}
	return nil
}

func (r *run) scopeEvents(ctx context.Context, unproven spans) error {
	p := &r.plan
	var tallied struct {
		Stale, Slice []int64
		More         bool
	}
	err := r.survey(ctx, &tallied, scopeTalliedSQL, p.Base.RunID, r.eventsSince, r.objectiveSince(), p.Base.Objective != p.Proof.Objective,
		cmp.Or(p.Base.Slice, p.Base.Top>>tallyBits), p.SliceSize)
	p.Slice, p.Proof.Moved = span{0, cmp.Or(p.Base.Slice<<tallyBits, math.MaxInt64)}, p.Base.Moved
	if tallied.More {
		p.Proof.Slice, p.Slice.First = tallied.Slice[0], tallied.Slice[0]<<tallyBits
	}
	p.Positions = union(append(blocks(append(tallied.Stale, tallied.Slice...)), unproven...)...)
	return err
}

// scopeRecords selects each partition's new and flagged records, the last proven one, and a slice that goes round in that many runs.
func (r *run) scopeRecords(ctx context.Context, runs int64) error {
	var flagged map[string][]int64
	if err := r.survey(ctx, &flagged, scopeRecordsSQL, r.plan.Base.RunID); err != nil {
		return err
	}
	for _, t := range r.plan.Topics {
		name := partitionName(t.Topic, t.Partition)
		then := r.plan.Base.Partitions[name]
		slice, cursor := span{t.Start, then.Next}.slice(then.Slice, partsOf(then.Next-t.Start, max(runs, 1)))
		wanted := []span{{then.Next, t.End}, slice}
		if then.Last != nil {
			flagged[name] = append(flagged[name], then.Last.Offset)
		}
		for _, offset := range flagged[name] {
			wanted = append(wanted, span{offset, offset + 1})
		}
		r.plan.Offsets[name], r.plan.Proof.Partitions[name] = union(wanted...).within(t.Start, t.End), partitionMark{Slice: cursor}
	}
	return nil
}

// ranges is a page of the outbox: for each index a shard, its first position and the end.
type ranges struct {
	shards, firsts, ends []int64

	empty, small bool // it is known to have no events, or few
}

func (g *ranges) add(shard, first, end int64) {
	g.shards, g.firsts, g.ends = append(g.shards, shard), append(g.firsts, first), append(g.ends, end)
}

// arguments puts the three arrays between the other arguments of a statement.
func (g ranges) arguments(before []any, after ...any) []any {
	return append(append(before, pq.Array(g.shards), pq.Array(g.firsts), pq.Array(g.ends)), after...)
}

// inHalves reads the two halves of a page's ranges at the same time. It reads a small page whole, because planning the statement
// twice costs more than the second core saves.
func inHalves[T any](g ranges, read func(ranges) (T, error)) ([]T, error) {
	if g.small {
		whole, err := read(g)
		return []T{whole}, err
	}
	return halved(len(g.shards), func(first, end int) (T, error) {
		return read(ranges{shards: g.shards[first:end], firsts: g.firsts[first:end], ends: g.ends[first:end]})
	})
}

// halved calls read for each half of n items, at the same time, because PostgreSQL gives a statement one core. Each call must hold at
// most one connection, so that a pool of one only makes them take turns.
func halved[T any](n int, read func(first, end int) (T, error)) ([]T, error) {
	if n < 2 {
		whole, err := read(0, n)
		return []T{whole}, err
	}
	var (
		halves [2]T
		errs   [2]error
		second sync.WaitGroup
	)
	second.Go(func() { halves[1], errs[1] = read(n/2, n) })
	halves[0], errs[0] = read(0, n/2)
	second.Wait()
	return halves[:], cmp.Or(errs[:]...)
}

// paging says how a pass divides the run's scope into pages.
type paging struct {
	statement string // pageEventsSQL or pageReceiptsSQL
	size      int
	counting  bool // leave out the exceptions that are tallied
}

// scopePlace is a place in the run's scope: first among its positions, then among the exceptions of its base.
type scopePlace struct {
	Position   int64 `json:"position"`
	Exceptions bool  `json:"exceptions,omitempty"`
	Shard      int64 `json:"shard,omitempty"`
}

// walkScope runs one part of a pass over the run's scope.
func (r *run) walkScope(ctx context.Context, pass, name string, by paging, step func(context.Context, ranges) (page, error)) error {
	return walk(ctx, r, pass, name, func(ctx context.Context, at scopePlace) (page, error) {
		next := r.nextPositions
		if at.Exceptions {
			next = r.nextExceptions
		}
		g, place, last, err := next(ctx, at, by)
		var found page
		if err == nil && len(g.shards) > 0 {
			found, err = step(ctx, g)
		}
		found.place, found.last = place, last
		return found, err
	})
}

func (r *run) nextPositions(ctx context.Context, at scopePlace, by paging) (g ranges, next scopePlace, last bool, err error) {
	rest := r.plan.Positions.from(at.Position)
	first := max(at.Position, rest[0].First)
	var bound struct {
		Shards, Next int64
		Empty, Small bool
	}
	if err := r.evidence(ctx, &bound, by.statement, first, rest[0].End, by.size); err != nil {
		return g, at, false, err
	}
	g.empty, g.small = bound.Empty, bound.Small
	for shard := range bound.Shards {
		g.add(shard, first, bound.Next)
	}
	if bound.Next < math.MaxInt64 { // where the last span always ends
		return g, scopePlace{Position: bound.Next}, false, nil
	}
	return g, scopePlace{Exceptions: true, Position: -1}, r.plan.Base == nil, nil
}

func (r *run) nextExceptions(ctx context.Context, at scopePlace, by paging) (g ranges, next scopePlace, last bool, err error) {
	var list []struct {
		Position, Shard int64
		Tallied         bool
	}
	err = r.evidence(ctx, &list, pageExceptionsSQL, r.plan.Base.RunID, at.Position, at.Shard, by.size)
	for _, x := range list {
		at.Position, at.Shard = x.Position, x.Shard
		if !r.plan.Positions.has(x.Position) && !(x.Tallied && by.counting) {
			g.add(x.Shard, x.Position, x.Position+1)
		}
	}
	g.small = len(g.shards) <= by.size/8
	return g, at, len(list) < by.size, err
}
