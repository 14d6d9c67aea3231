package ledger

// A reconciliation, or run, consists of steps called passes. This file has the five passes that go through Millrace's own tables:
// passEvent, passReceipt, passInbox, passVersion and passCount. Each reads its table page by page, and returns counts and findings. A
// finding is a difference that a person should look at, such as a sent event that its topic lacks.
//
// An incremental run builds on an earlier run, its base. Events that the base has checked completely are "proven", and only their totals
// are kept, in tallies. The run reads the rows that are new or still open. It also checks a small part of the proven rows again. This
// part is the "slice", and each run takes a different one.

import (
	"context"
	_ "embed"
	"encoding/json"
	"slices"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/reconciliation"
)

var (
	//go:embed sql/event.sql
	eventNamedSQL string
	//go:embed sql/classify.sql
	classifyNamedSQL string
	//go:embed sql/event_counts.sql
	eventCountsNamedSQL string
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

	eventSQL       = numberParameters(eventNamedSQL)
	classifySQL    = numberParameters(classifyNamedSQL)
	eventCountsSQL = numberParameters(eventCountsNamedSQL)
)

// classified is the result of event_counts.sql for one page of the outbox. An event that needs no further check is only added to the
// tallies. The other events are counted by their state.
type classified struct {
	counts
	staged
	Missing []missingEvent `json:"missing"`
	Unseen  []missingEvent `json:"unseen"` // events of the slice whose Kafka records this run has not read
	Lost    []Finding      `json:"lost"`

	NotReceived []Finding `json:"not_received"`
}

// missingEvent is a sent event whose Kafka record the run has not found so far.
type missingEvent struct {
	Finding
	New bool `json:"new"` // the record may lie below the offsets that the run has read, so readEarlier looks for it
}

// passEvent finds out how far each event of the outbox has got: whether it was sent, is in its topic, and was handled by each consumer.
func (r *run) passEvent(ctx context.Context) error {
	pages := paging{statement: pageEventsSQL, size: 2 * r.config.PageSize, counting: true}
	return r.walkScope(ctx, reconciliation.PassEvent, "", pages, r.classify)
}

// classify does the work of passEvent for one page. If a sent event seems to be missing from its topic, its record may lie before the
// offsets that this run has read. So classify reads those earlier records before it reports the event.
func (r *run) classify(ctx context.Context, g ranges) (page, error) {
	// Skip the statement for an empty page, because planning it is most of the cost of a small run.
	if g.empty {
		return page{}, nil
	}
	classifier := r.classifier(r.evidenceDB())
	classifyArgs, err := r.queryOutsideReaders(ctx, classifier, eventSQL, r.pageArguments(g)...)
	if err != nil {
		return page{}, err
	}
	moved, err := json.Marshal(r.plan.Proof.Moved)
	if err != nil {
		return page{}, err
	}
	halves, err := inHalves(g, func(g ranges) (half classified, err error) {
		args := slices.Concat(classifyArgs, r.pageArguments(g), r.countArguments(string(moved)))
		err = classifier(ctx, &half, eventSQL+classifySQL+eventCountsSQL, args...)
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
	// The page was classified before readEarlier read its records. Classify the page again in two cases:
	//   - readEarlier has found the record of an event that seemed missing. The event must not be reported as missing.
	//   - readEarlier has read some records, but an event of the slice is still unseen. checkUnseen must judge this event by a result
	//     that takes those records into account.
	//
	// If readEarlier has only found the unseen events of the slice, the result stands. These events are proven, so the first
	// classification has already counted them as found.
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

// covered returns the aggregate types for which the user has configured a Source, which reads the user's own data. For these types, the
// number of business operations comes from the Source, not from the outbox.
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

// lightPages multiplies the page size for the passes that read only a little of each row.
const lightPages = 8

// passReceipt finds receipts, the records of successful sends, whose event is not in the outbox.
func (r *run) passReceipt(ctx context.Context) error {
	pages := paging{statement: pageReceiptsSQL, size: lightPages * r.config.PageSize}
	return r.walkScope(ctx, reconciliation.PassReceipt, "", pages, func(ctx context.Context, g ranges) (page, error) {
		return r.check(ctx, receiptSQL, g)
	})
}

// inboxPlace is the last row of a page of the inbox, after which the next page begins. Each statement uses only the fields that it
// sorts by.
type inboxPlace struct {
	Consumer string  `json:"consumer,omitempty"`
	EventID  string  `json:"event_id,omitempty"`
	Topic    string  `json:"topic,omitempty"`
	Second   *string `json:"second,omitempty"`
	Subject  string  `json:"subject,omitempty"`
}

// inboxPlaces is the progress of passInbox. A full run reads all rows (All). An incremental run reads the rows written since its base
// (New), then the rows about which the base had findings (Flagged), and then its slice of All.
type inboxPlaces struct {
	New     *inboxPlace `json:"new"` // nil = done
	Flagged *inboxPlace `json:"flagged"`
	All     inboxPlace  `json:"all"`
	Read    int64       `json:"read"` // how many rows of All were read
}

// inboxSlice returns how many old inbox rows an incremental run checks again.
func (r *run) inboxSlice() int64 { return r.plan.SliceSize * int64(max(len(r.plan.Consumers), 1)) }

// passInbox finds inbox rows whose event is not in the outbox: a consumer has handled an event that, as far as the outbox shows, was
// never written.
func (r *run) passInbox(ctx context.Context) error {
	base, size := r.plan.Base, r.config.PageSize
	return walk(ctx, r, reconciliation.PassInbox, "", func(ctx context.Context, at *inboxPlaces) (found page, err error) {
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

// inboxPage checks one page of the inbox, and returns where it ends. The parameter rows is SQL that selects the page's rows. inboxSQL is
// appended to it, and checks them.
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

// passVersion finds gaps in the versions of an aggregate, such as an order that has the events 1, 2 and 4.
func (r *run) passVersion(ctx context.Context) error {
	pages := paging{statement: pageEventsSQL, size: lightPages * r.config.PageSize}
	return r.walkScope(ctx, reconciliation.PassVersion, "", pages, func(ctx context.Context, g ranges) (page, error) {
		return r.check(ctx, versionSQL, g, r.since, gapFindings)
	})
}

// countPages multiplies the page size for passCount.
const countPages = 10

// passCount counts the events and operations of the outbox independently, as a check on the event pass.
func (r *run) passCount(ctx context.Context) error {
	pages := paging{statement: pageEventsSQL, size: countPages * r.config.PageSize, counting: true}
	return r.walkScope(ctx, reconciliation.PassCount, "", pages, func(ctx context.Context, g ranges) (page, error) {
		return r.check(ctx, countSQL, g, r.eventsSince, pq.Array(r.covered()), r.floor)
	})
}
