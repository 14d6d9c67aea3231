package ledger

import (
	"context"
	_ "embed"
	"encoding/json"
	"slices"

	"github.com/lib/pq"
)

var (
	//go:embed sql/event.sql
	eventSQL string
	//go:embed sql/classify.sql
	classifySQL string
	//go:embed sql/event_counts.sql
	eventCountsSQL string
	//go:embed sql/receipt.sql
	receiptSQL string
	//go:embed sql/inbox_all.sql
	inboxAllSQL string
	//go:embed sql/inbox_new.sql
	inboxNewSQL string
	//go:embed sql/inbox_flagged.sql
	inboxFlaggedSQL string
	//go:embed sql/inbox.sql
	inboxSQL string
	//go:embed sql/version.sql
	versionSQL string
	//go:embed sql/count.sql
	countSQL string
)

// classified is a page of events. Its counts of states leave out the settled events, which are in the tallies.
type classified struct {
	counts
	staged
	Missing []missingEvent `json:"missing"`
	Unseen  []missingEvent `json:"unseen"` // proven events of the slice whose records the run has not read
	Lost    []Finding      `json:"lost"`

	NotReceived []Finding `json:"not_received"`
}

type missingEvent struct {
	Finding
	New bool `json:"new"` // its record may lie below the offsets that the run has read
}

// passEvent finds the state of each event.
func (r *run) passEvent(ctx context.Context) error {
	return r.walkScope(ctx, PassEvent, "", paging{pageEventsSQL, 2 * r.config.PageSize, true}, r.classify)
}

func (r *run) classify(ctx context.Context, g ranges) (page, error) {
	if g.empty { // planning this statement is most of the cost of a small run
		return page{}, nil
	}
	o := r.plan.Proof.Objective
	classifier := r.classifier(r.evidenceDB())
	heard, err := r.hear(ctx, classifier, eventSQL, g.arguments(nil, r.eventsSince)...)
	if err != nil {
		return page{}, err
	}
	moved, err := json.Marshal(r.plan.Proof.Moved)
	if err != nil {
		return page{}, err
	}
	halves, err := inHalves(g, func(g ranges) (half classified, err error) {
		args := g.arguments(slices.Clone(heard), r.eventsSince, pq.Array(r.covered()), r.watermark.Time, o.Within.Milliseconds(), o.Window.Milliseconds(), r.floor)
		err = classifier(ctx, &half, eventSQL+classifySQL+eventCountsSQL, slices.Concat(args, r.lostArguments(), []any{r.plan.Slice.First, r.plan.Slice.End, string(moved)})...)
		return half, err
	})
	if err != nil {
		return page{}, err
	}
	var found page
	var missing, unseen []missingEvent
	for _, half := range halves {
		found.counts.add(half.counts)
		found.findings, found.staged, missing = append(found.findings, half.Lost...), append(found.staged, half.staged), append(missing, half.Missing...)
		found.findings, unseen = append(found.findings, half.NotReceived...), append(unseen, half.Unseen...)
	}
	if err := r.plan.refuseRecords(missing); err != nil {
		return page{}, err
	}
	read, err := r.readEarlier(ctx, slices.Concat(missing, unseen))
	if err != nil {
		return page{}, err
	}
	// A proven event keeps its state when its record is found again. So an intact slice costs no second classification.
	unseen = slices.DeleteFunc(unseen, read.has)
	if slices.ContainsFunc(missing, read.has) || len(read) > 0 && len(unseen) > 0 {
		return r.classify(ctx, g)
	}
	if err := r.checkUnseen(ctx, unseen); err != nil {
		return page{}, err
	}
	for _, m := range missing {
		found.findings = append(found.findings, m.Finding)
	}
	return found, nil
}

// covered are the aggregate types whose operations the sources list.
func (r *run) covered() []string {
	types := []string{}
	for _, s := range r.config.Sources {
		types = append(types, s.AggregateTypes()...)
	}
	return types
}

// check runs a statement that returns a page's counts and findings.
func (r *run) check(ctx context.Context, statement string, g ranges, args ...any) (page, error) {
	type checked struct {
		counts
		Findings []Finding `json:"findings"`
	}
	halves, err := inHalves(g, func(g ranges) (half checked, err error) {
		err = r.evidence(ctx, &half, statement, g.arguments([]any{r.watermark.Snapshot}, args...)...)
		return half, err
	})
	var found page
	for _, half := range halves {
		found.counts.add(half.counts)
		found.findings = append(found.findings, half.Findings...)
	}
	return found, err
}

// lightPages is how many pages the passes take at once that read only a little of each row.
const lightPages = 8

// passReceipt finds receipts without an event.
func (r *run) passReceipt(ctx context.Context) error {
	return r.walkScope(ctx, PassReceipt, "", paging{pageReceiptsSQL, lightPages * r.config.PageSize, false}, func(ctx context.Context, g ranges) (page, error) {
		return r.check(ctx, receiptSQL, g)
	})
}

// inboxPlace is a place in the inbox. Each of the statements that read a page uses some of its fields.
type inboxPlace struct {
	Consumer string  `json:"consumer,omitempty"`
	EventID  string  `json:"event_id,omitempty"`
	Topic    string  `json:"topic,omitempty"`
	Second   *string `json:"second,omitempty"`
	Subject  string  `json:"subject,omitempty"`
}

// inboxPlaces is the progress of the inbox pass. With a base it reads the new rows, the flagged ones, and then a slice of all rows.
type inboxPlaces struct {
	New     *inboxPlace `json:"new"` // nil = done
	Flagged *inboxPlace `json:"flagged"`
	All     inboxPlace  `json:"all"`
	Read    int64       `json:"read"` // of all rows
}

// inboxSlice is how many inbox rows a run with a base reads again.
func (r *run) inboxSlice() int64 { return r.plan.SliceSize * int64(max(len(r.plan.Consumers), 1)) }

// passInbox looks for effects without event.
func (r *run) passInbox(ctx context.Context) error {
	base, size := r.plan.Base, r.config.PageSize
	return walk(ctx, r, PassInbox, "", func(ctx context.Context, at *inboxPlaces) (found page, err error) {
		switch {
		case at == nil && base == nil:
			at = &inboxPlaces{}
		case at == nil:
			at = &inboxPlaces{New: &inboxPlace{}, Flagged: &inboxPlace{}, All: base.InboxSlice}
		}
		switch {
		case at.New != nil:
			found, at.New, err = r.inboxPage(ctx, inboxNewSQL, at.New.Consumer, at.New.Topic, at.New.Second, size, base.Snapshot, base.Horizon)
		case at.Flagged != nil:
			found, at.Flagged, err = r.inboxPage(ctx, inboxFlaggedSQL, base.RunID, at.Flagged.Subject, size)
		default:
			var next *inboxPlace
			found, next, err = r.inboxPage(ctx, inboxAllSQL, at.All.Consumer, at.All.EventID, size)
			at.Read += found.counts.Rows
			if found.counts.Rows < int64(size) {
				at.All, found.last = inboxPlace{}, true
			} else {
				at.All, found.last = *next, base != nil && at.Read >= r.inboxSlice()
			}
		}
		found.place = at
		return found, err
	})
}

func (r *run) inboxPage(ctx context.Context, rows string, args ...any) (page, *inboxPlace, error) {
	var found struct {
		counts
		Place    *inboxPlace `json:"place"`
		Findings []Finding   `json:"findings"`
	}
	err := r.evidence(ctx, &found, rows+inboxSQL, append([]any{r.watermark.Snapshot, pq.Array(r.topicNames())}, args...)...)
	return page{counts: found.counts, findings: r.withoutOthersEffects(found.Findings)}, found.Place, err
}

// gapFindings limits the findings for one gap in versions. The detail of each finding names the whole gap.
const gapFindings = 1000

// passVersion looks for versions that are missing between others of their aggregate.
func (r *run) passVersion(ctx context.Context) error {
	return r.walkScope(ctx, PassVersion, "", paging{pageEventsSQL, lightPages * r.config.PageSize, false}, func(ctx context.Context, g ranges) (page, error) {
		return r.check(ctx, versionSQL, g, r.since, gapFindings)
	})
}

// countPages is how many pages are counted at once.
const countPages = 10

// passCount counts the events and operations of the outbox independently, as a check on the event pass.
func (r *run) passCount(ctx context.Context) error {
	return r.walkScope(ctx, PassCount, "", paging{pageEventsSQL, countPages * r.config.PageSize, true}, func(ctx context.Context, g ranges) (page, error) {
		return r.check(ctx, countSQL, g, r.eventsSince, pq.Array(r.covered()), r.floor)
	})
}
