package ledger

import (
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/process/guard"
	"github.com/millrace-go/millrace/internal/reconciliation"
)

var (
	//go:embed sql/operation.sql
	operationSQL string
	//go:embed sql/operation_counts.sql
	operationCountsSQL string
	//go:embed sql/operation_open.sql
	operationOpenSQL string
	//go:embed sql/operation_listed.sql
	operationListedSQL string
	//go:embed sql/operation_forget.sql
	operationForgetSQL string
)

// sourceMark says how a source is proven. Its operations from before the horizon are tallied or exceptions.
type sourceMark struct {
	Definition string `json:"definition"`
	Whole      bool   `json:"whole"`      // the run read all of it
	Operations int64  `json:"operations"` // in the tallies
	Duplicates bool   `json:"duplicates"` // only a whole reading can find them again
	Slice      string `json:"slice"`      // an id
}

// sourcePlace is the progress in a source. Unless it is read whole, the steps are its slice, its exceptions and its new operations.
type sourcePlace struct {
	sourceMark
	Step  int    `json:"step"`
	After string `json:"after"`
	Read  int64  `json:"read"` // of the slice
}

const (
	stepSlice = iota
	stepExceptions
	stepNew
)

// openOperation is a row of ledger_operation.
type openOperation struct {
	ID               string    `json:"id"`
	AggregateType    string    `json:"aggregate_type"`
	AggregateID      string    `json:"aggregate_id"`
	AggregateVersion int64     `json:"aggregate_version"`
	CommittedAt      time.Time `json:"committed_at"`
	Failure          string    `json:"-"` // a failed operation is never open
}

// passOperation finds the state of each operation of each source.
func (r *run) passOperation(ctx context.Context) error {
	for _, source := range r.config.Sources {
		err := r.walkSource(ctx, source)
		if reason, ok := errors.AsType[doubt](err); ok {
			if err = r.forgetSource(ctx, source, reason); err == nil {
				err = r.walkSource(ctx, source)
			}
		}
		if err != nil {
			return fmt.Errorf("source %s: %w", source.Name(), err)
		}
	}
	return nil
}

func wholeSource(source Source) *sourcePlace {
	return &sourcePlace{Definition: definition(source), Whole: true, Step: stepNew}
}

func (r *run) walkSource(ctx context.Context, source Source) error {
	first := wholeSource(source)
	if r.plan.Base != nil {
		if then := r.plan.Base.Sources[source.Name()]; then.Definition == first.Definition && !then.Duplicates && then.Operations > r.plan.SliceSize {
			first.Whole, first.Step, first.Slice = false, stepSlice, then.Slice
		}
	}
	taken := positions{}
	return walk(ctx, r, reconciliation.PassOperation, source.Name(), func(ctx context.Context, at *sourcePlace) (found page, err error) {
		if at == nil {
			at = first
		}
		switch at.Step {
		case stepSlice:
			found, err = r.sourceSlice(ctx, source, at)
		case stepExceptions:
			found, err = r.sourceExceptions(ctx, source, at, taken)
		default:
			found, err = r.sourceNew(ctx, source, at, taken)
		}
		if slices.ContainsFunc(found.findings, func(f Finding) bool { return f.Kind == reconciliation.KindDuplicateOperation }) {
			at.Duplicates = true
			if !at.Whole {
				err = doubt("it has duplicates")
			}
		}
		found.place = at
		return found, err
	})
}

// forgetSource makes the run read a source again, whole.
func (r *run) forgetSource(ctx context.Context, source Source, reason doubt) error {
	r.logger.Info("Reconciliation reads a source again", watermill.LogFields{"run_id": r.id, "source": source.Name(), "reason": string(reason)})
	place, err := json.Marshal(wholeSource(source))
	if err != nil {
		return err
	}
	return r.commit(ctx, []*part{{pass: reconciliation.PassOperation, name: source.Name(), place: place}}, nil, func(tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, r.query(operationForgetSQL), r.id, source.Name())
		return err
	})
}

// sourceSlice reads proven operations again. A source cannot list the operations of one tally, so any surprise is a doubt.
func (r *run) sourceSlice(ctx context.Context, source Source, at *sourcePlace) (page, error) {
	operations, last, err := r.operations(ctx, source, time.Time{}, &at.Slice)
	if err != nil {
		return page{}, err
	}
	if at.Read += int64(len(operations)); last || at.Read >= r.plan.SliceSize {
		at.Step = stepExceptions
	}
	if last {
		at.Slice = ""
	}
	operations = slices.DeleteFunc(operations, func(o Operation) bool { return !o.CommittedAt.Before(r.plan.Base.Horizon) })
	found, err := r.judge(ctx, source.Name(), operations, positions{}, false)
	if err != nil {
		return page{}, err
	}
	var ids []string
	for _, o := range found.staged[0].operations {
		ids = append(ids, o.ID)
	}
	var listed bool
	if err = r.evidence(ctx, &listed, operationListedSQL, r.plan.Base.RunID, source.Name(), pq.Array(ids)); err == nil && !listed {
		err = doubt("a proven operation is no longer settled")
	}
	return page{counts: counts{Rows: found.counts.Rows}, findings: found.findings}, err
}

func (r *run) sourceExceptions(ctx context.Context, source Source, at *sourcePlace, taken positions) (page, error) {
	var open []openOperation
	if err := r.evidence(ctx, &open, operationOpenSQL, r.plan.Base.RunID, source.Name(), at.After, r.config.PageSize); err != nil {
		return page{}, err
	}
	operations := make([]Operation, len(open))
	for i, o := range open {
		operations[i], at.After = Operation(o), o.ID
	}
	if len(open) < r.config.PageSize {
		at.Step, at.After = stepNew, ""
	}
	return r.judge(ctx, source.Name(), operations, taken, false)
}

func (r *run) sourceNew(ctx context.Context, source Source, at *sourcePlace, taken positions) (page, error) {
	var since time.Time
	if !at.Whole {
		since = r.plan.Base.Horizon
	}
	operations, last, err := r.operations(ctx, source, since, &at.After)
	if err != nil {
		return page{}, err
	}
	operations = slices.DeleteFunc(operations, func(o Operation) bool { return o.CommittedAt.Before(since) })
	found, err := r.judge(ctx, source.Name(), operations, taken, !at.Whole)
	found.last = last
	return found, err
}

// operations reads the page after an id, and moves that id to the page's end.
func (r *run) operations(ctx context.Context, source Source, since time.Time, after *string) (list []Operation, last bool, err error) {
	if r.since != nil && r.since.After(since) {
		since = *r.since
	}
	size := r.config.PageSize
	list, err = guard.Ask(r.logger, "Source.Operations", func() ([]Operation, error) { return source.Operations(ctx, since, *after, size+1) })
	if err != nil || len(list) == 0 {
		return nil, true, err
	}
	// The next page starts after the last id, so it would skip a repetition of that id.
	if len(list) > size && list[size].ID != list[size-1].ID {
		list = list[:size]
	}
	if list[len(list)-1].ID == *after {
		return nil, false, errors.New("a page ends where the one before it ended: operations have to come in the order of their ids")
	}
	*after = list[len(list)-1].ID
	return slices.Clone(list), len(list) < size, nil // the source may keep its list
}

// fate describes the outcome of an operation's events.
type fate struct {
	Events    bool    `json:"events"` // it has some
	Positions []int64 `json:"positions"`
	Old       bool    `json:"old"`   // one was written before the base's horizon
	State     *string `json:"state"` // nil = none in the run
	Settled   bool    `json:"settled"`
}

// operationTally is a row of ledger_tally.
type operationTally struct {
	Block  int64     `json:"block"`
	State  string    `json:"state"`
	N      int64     `json:"n"`
	Newest time.Time `json:"newest"`
}

// judge counts the operations committed by the watermark. An operation with events belongs to the run if any of its events does.
// Those from before the horizon become tallies or exceptions; the next run reads the later ones again. With partial set, taken lacks
// the events of proven operations.
func (r *run) judge(ctx context.Context, source string, operations []Operation, taken positions, partial bool) (page, error) {
	found := page{counts: counts{Rows: int64(len(operations)), States: map[string]int64{}}, staged: []staged{{source: source}}}
	fates, err := r.fates(ctx, operations)
	if err != nil {
		return page{}, err
	}
	tallies := map[operationTally]operationTally{}
	for i, o := range operations {
		if r.since != nil && o.CommittedAt.Before(*r.since) {
			continue
		}
		fate, proven, settled := fates[i], o.CommittedAt.Before(r.plan.Horizon), fates[i].Settled || o.Failure != ""
		if partial && fate.Old && o.Failure == "" && o.CommittedAt.After(r.plan.Base.Watermark) {
			return page{}, doubt("a new operation has a proven event")
		}
		if proven && !settled {
			found.staged[0].operations = append(found.staged[0].operations, openOperation(o))
		}
		if fate.Events && fate.State == nil || !fate.Events && o.CommittedAt.After(r.watermark.Time) {
			continue
		}
		switch {
		case i > 0 && operations[i-1].ID == o.ID:
			found.findings = append(found.findings, duplicate(source, o, "the source lists this id more than once"))
		case o.Failure == "" && fate.Events && !taken.takeOne(fate.Positions):
			found.findings = append(found.findings, duplicate(source, o, "another operation has the same aggregate, version and event"))
		}
		state, findings := fate.outcome(source, o)
		found.findings = append(found.findings, findings...)
		if !proven || !settled {
			found.counts.Operations++
			found.counts.States[state]++
			continue
		}
		key := operationTally{Block: o.CommittedAt.Unix() / 60, State: state}
		t := tallies[key]
		t.Block, t.State = key.Block, state
		t.N++
		if o.CommittedAt.After(t.Newest) {
			t.Newest = o.CommittedAt
		}
		tallies[key] = t
	}
	found.staged[0].Tallies, err = json.Marshal(slices.Collect(maps.Values(tallies)))
	return found, err
}

// outcome returns the state of an operation that belongs to the run.
func (f fate) outcome(source string, o Operation) (string, []Finding) {
	finding := Finding{Source: source, AggregateType: o.AggregateType, AggregateID: o.AggregateID, AggregateVersion: o.AggregateVersion, CommittedAt: &o.CommittedAt}
	switch {
	case o.Failure != "" && f.Events:
		return reconciliation.StateFailedBySource, nil
	case o.Failure != "": // this marker keeps the version pass from reporting a gap
		finding.Kind, finding.Subject, finding.State = reconciliation.KindVersionGap, fmt.Sprintf("%s/%s/%d", o.AggregateType, o.AggregateID, o.AggregateVersion), reconciliation.FindingPart
		finding.Detail = "the operation failed, and needs no event"
		return reconciliation.StateFailedBySource, []Finding{finding}
	case !f.Events:
		finding.Kind, finding.Subject, finding.OperationID, finding.Detail = reconciliation.KindNoIntent, source+"/"+o.ID, o.ID, "committed without an event"
		return reconciliation.StateNoEvent, []Finding{finding}
	}
	return *f.State, nil
}

func duplicate(source string, o Operation, detail string) Finding {
	return Finding{
		Kind: reconciliation.KindDuplicateOperation, Subject: source + "/" + o.ID, Source: source, OperationID: o.ID,
		AggregateType: o.AggregateType, AggregateID: o.AggregateID, AggregateVersion: o.AggregateVersion, CommittedAt: &o.CommittedAt, Detail: detail,
	}
}

// positions is a set of outbox positions or of offsets, with one bit each. It stays in memory: a source with random ids would
// rewrite all of a stored copy with every page.
type positions map[int64]uint64

func (p positions) has(n int64) bool { return p[n>>6]&(1<<(n&63)) != 0 }

// takeOne sets the bit of the first candidate that is free. It returns false if none is.
func (p positions) takeOne(candidates []int64) bool {
	for _, position := range candidates {
		if word, bit := position>>6, uint64(1)<<(position&63); p[word]&bit == 0 {
			p[word] |= bit
			return true
		}
	}
	return false
}

type reader func(ctx context.Context, into any, statement string, args ...any) error

// fates looks up the events of operations. The source may be ahead of the replica, so the primary confirms that there are none.
func (r *run) fates(ctx context.Context, operations []Operation) ([]fate, error) {
	fates, err := r.readFates(ctx, r.classifier(r.evidenceDB()), operations)
	if err != nil || r.config.Replica == nil {
		return fates, err
	}
	var places []int
	var open []Operation
	for i, f := range fates {
		if !f.Events {
			places, open = append(places, i), append(open, operations[i])
		}
	}
	again, err := r.readFates(ctx, r.classifier(r.db), open)
	for i, f := range again {
		fates[places[i]] = f
	}
	return fates, err
}

func (r *run) readFates(ctx context.Context, read reader, operations []Operation) ([]fate, error) {
	if len(operations) == 0 {
		return nil, nil
	}
	var types, ids []string
	var versions []int64
	for _, o := range operations {
		types, ids, versions = append(types, o.AggregateType), append(ids, o.AggregateID), append(versions, o.AggregateVersion)
	}
	var horizon *time.Time
	if r.plan.Base != nil {
		horizon = &r.plan.Base.Horizon
	}
	keys := []any{pq.Array(types), pq.Array(ids), pq.Array(versions)}
	classifyArgs, err := r.queryOutsideReaders(ctx, read, operationSQL, keys...)
	if err != nil {
		return nil, err
	}
	var fates []fate
	err = read(ctx, &fates, operationSQL+classifySQL+operationCountsSQL, slices.Concat(classifyArgs, keys, []any{pq.Array(leastFarFirst), horizon})...)
	if err == nil && len(fates) != len(operations) {
		return nil, fmt.Errorf("%d operations were looked up and %d found", len(operations), len(fates))
	}
	return fates, err
}
