package admin

import (
	"cmp"
	"context"
	_ "embed"
	"slices"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/admin/internal/refill"
)

var (
	//go:embed sql/refill_scan.sql
	refillScanSQL string
	//go:embed sql/refill_named.sql
	refillNamedSQL string
	//go:embed sql/refill_offsets.sql
	refillOffsetsSQL string
)

// scanOutbox lists the events of the outbox that the consumer lacks. It reads all events only if the request selects none.
// ids is the result of selectRows.
func (p *refillPlan) scanOutbox(ctx context.Context, ids []string) error {
	var places []eventPlace
	var err error
	byKey := map[string]*lostKey{}
	switch {
	case p.request.replacesRows():
		places, err = p.placesOf(ctx, ids)
	case p.request.NotReceived:
		err = p.fromPrimary(ctx, &places, refillNamedSQL, pq.StringArray{}, p.request.Consumer)
	case len(p.request.Ranges) > 0 && !p.request.New: // a rebuild also asks whether the topic has any event
		places, err = p.placesOfOffsets(ctx)
	default:
		for at, more := beforeFirst, true; more && err == nil; {
			at, more, err = p.scanPage(ctx, byKey, at, nil)
		}
	}
	if err != nil {
		return err
	}
	slices.SortFunc(places, func(a, b eventPlace) int {
		return cmp.Or(cmp.Compare(a.Shard, b.Shard), cmp.Compare(a.Position, b.Position))
	})
	for named := range slices.Chunk(slices.Compact(places), p.config.Ledger.PageSize) {
		if _, _, err := p.scanPage(ctx, byKey, beforeFirst, named); err != nil {
			return err
		}
	}
	return nil
}

func (p *refillPlan) placesOf(ctx context.Context, ids []string) (places []eventPlace, err error) {
	for page := range slices.Chunk(ids, p.config.Ledger.PageSize) {
		var found []eventPlace
		if err := p.fromPrimary(ctx, &found, refillNamedSQL, pq.StringArray(page), nil); err != nil {
			return nil, err
		}
		places = append(places, found...)
	}
	return places, nil
}

// placesOfOffsets reads all receipts, because no index has their offsets. It also returns events of other topics.
func (p *refillPlan) placesOfOffsets(ctx context.Context) (places []eventPlace, err error) {
	partitions, from, to := p.ranges()
	for after := (pq.Int64Array{-1, 0, 0}); after != nil; {
		var page struct {
			Last   pq.Int64Array `json:"last"`
			Places []eventPlace  `json:"places"`
		}
		if err := p.fromPrimary(ctx, &page, refillOffsetsSQL, after, p.config.Ledger.PageSize, partitions, from, to); err != nil {
			return nil, err
		}
		after, places = page.Last, append(places, page.Places...)
	}
	return places, nil
}

func (p *refillPlan) ranges() (partitions, from, to pq.Int64Array) {
	for _, r := range p.request.Ranges {
		partitions, from, to = append(partitions, int64(r.Partition)), append(from, r.From), append(to, r.To)
	}
	return partitions, from, to
}

// scanPage adds the named events to the plan, or else the page after a place. It returns where that page ends.
func (p *refillPlan) scanPage(ctx context.Context, byKey map[string]*lostKey, after eventPlace, named []eventPlace) (end eventPlace, more bool, err error) {
	var shards, positions pq.Int64Array
	for _, e := range named {
		shards, positions = append(shards, int64(e.Shard)), append(positions, e.Position)
	}
	var page struct {
		Rows int `json:"rows"`
		remaining
		eventPlace
		Events []refill.Event `json:"events"`
	}
	partitions, from, to := p.ranges()
	err = p.fromPrimary(ctx, &page, refillScanSQL, p.request.AsOf, after.Shard, after.Position, p.config.Ledger.PageSize, p.request.Topic, partitions, from, to,
		p.request.NotReceived, p.request.Consumer, shards, positions)
	if err != nil {
		return end, false, err
	}
	p.left = remaining{p.left.Sent + page.Sent, p.left.Placed + page.Placed, p.left.Kept + page.Kept}
	p.noteOffsets(page.Events)
	p.keyless.note(page.Events)
	lacking, err := p.inbox.Lacking(ctx, page.Events)
	if err != nil {
		return end, false, err
	}
	p.report.Had += int64(len(page.Events) - len(lacking))
	for _, e := range lacking {
		if p.count(e) {
			p.list(byKey, e)
		} else if e.Erased {
			p.erased = append(p.erased, e)
		}
	}
	return page.eventPlace, page.Rows == p.config.Ledger.PageSize, nil
}
