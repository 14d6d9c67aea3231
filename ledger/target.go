package ledger

import (
	"context"
	"database/sql"
	_ "embed"
	"fmt"
	"math"
	"slices"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/process/guard"
	"github.com/millrace-go/millrace/internal/reconciliation"
)

// Target is a consumer's projection, with a version for each aggregate. Your handler must write it in the transaction of the inbox
// row. A run reports a finding if that version differs from the highest version that the consumer has handled.
type Target interface {
	// Name is unique, and stays the same from run to run.
	Name() string
	// Consumer is the consumer whose handler writes the projection.
	Consumer() string
	// AggregateType returns the type of the projected aggregates.
	AggregateType() string
	// Versions returns the current versions of the given aggregates, in any order. It omits aggregates that the projection lacks.
	Versions(ctx context.Context, aggregateIDs []string) ([]Version, error)
}

// queryTarget is a Target of the command's plan.
type queryTarget interface{ SQL() string }

// Version is the version of one aggregate that a projection has reached.
type Version struct {
	AggregateID string
	Version     int64
}

var (
	//go:embed sql/target.sql
	targetSQL string
	//go:embed sql/target_all.sql
	targetAllSQL string
	//go:embed sql/target_page.sql
	targetPageSQL string
)

// progressOf holds the highest versions of an aggregate that a consumer has handled. Nil means none.
type progressOf struct {
	ID       string `json:"id"`
	EventID  string `json:"event_id"` // of the version Done
	Shard    *int16 `json:"shard"`
	Position *int64 `json:"position"`
	Done     *int64 `json:"done"`      // by the watermark
	DoneNow  *int64 `json:"done_now"`  // when it was read
	KeptFrom *int64 `json:"kept_from"` // retention deleted no version from this one on (at least DoneNow); nil = unknown
}

// passTarget compares each projection with the inbox. It reads the projection second, so timing cannot make it look behind. If a
// projection looks ahead, the inbox is read again.
func (r *run) passTarget(ctx context.Context) error {
	for _, target := range r.config.Targets {
		compare := r.compareAll
		if base := r.plan.Base; base != nil && base.Targets[target.Name()] == r.plan.Proof.Targets[target.Name()] {
			compare = r.compareScope
		}
		err := compare(ctx, target)
		if err == nil {
			err = r.clearTarget(ctx, target)
		}
		if err != nil {
			return fmt.Errorf("target %s: %w", target.Name(), err)
		}
	}
	return nil
}

// compareAll compares every aggregate that has events.
func (r *run) compareAll(ctx context.Context, target Target) error {
	return walk(ctx, r, reconciliation.PassTarget, target.Name(), func(ctx context.Context, after string) (page, error) {
		var ids []string
		if err := r.evidence(ctx, &ids, targetAllSQL, target.AggregateType(), after, r.config.PageSize); err != nil || len(ids) == 0 {
			return page{last: true}, err
		}
		found, err := r.compareTarget(ctx, target, ids)
		found.place, found.last = ids[len(ids)-1], len(ids) < r.config.PageSize
		return found, err
	})
}

// compareScope compares the aggregates that have events in the run's scope. One that is behind has a flagged event. Those that were
// ahead have none, so they join the first page.
func (r *run) compareScope(ctx context.Context, target Target) error {
	ahead, err := findings(ctx, r.db, r.query(reconciliation.FindingsSQL), r.plan.Base.RunID, reconciliation.KindProjectionAhead, "", false, 0, math.MaxInt32)
	if err != nil {
		return err
	}
	pages := paging{statement: pageEventsSQL, size: r.config.PageSize}
	return r.walkScope(ctx, reconciliation.PassTarget, target.Name(), pages, func(ctx context.Context, g ranges) (page, error) {
		var ids []string
		if err := r.evidence(ctx, &ids, targetPageSQL, g.arguments([]any{target.AggregateType()})...); err != nil {
			return page{}, err
		}
		for _, f := range ahead {
			if f.Subject == target.Name()+"/"+f.AggregateID {
				ids = append(ids, f.AggregateID)
			}
		}
		ahead = nil
		return r.compareTarget(ctx, target, ids)
	})
}

func (r *run) compareTarget(ctx context.Context, target Target, ids []string) (page, error) {
	found := page{counts: counts{Rows: int64(len(ids))}}
	aggregates, err := r.doneBy(ctx, r.evidence, target, ids)
	if err != nil {
		return page{}, err
	}
	ids = nil
	for _, a := range aggregates {
		if a.DoneNow != nil {
			ids = append(ids, a.ID)
		}
	}
	if len(ids) == 0 {
		return found, nil
	}
	has, err := r.versionsOf(ctx, target, ids)
	if err != nil {
		return page{}, err
	}
	var again map[string]progressOf
	for _, a := range aggregates {
		if a.DoneNow == nil {
			continue
		}
		version, there := has[a.ID]
		f := Finding{
			Subject: target.Name() + "/" + a.ID, Consumer: target.Consumer(), AggregateType: target.AggregateType(), AggregateID: a.ID,
		}
		switch {
		case a.Done != nil && version < *a.Done:
			f.Kind, f.AggregateVersion, f.EventID, f.Shard, f.Position = reconciliation.KindProjectionBehind, *a.Done, a.EventID, a.Shard, a.Position
			f.Detail = fmt.Sprintf("%s is at version %d, %s has done %d", target.Name(), version, target.Consumer(), *a.Done)
			if !there {
				f.Detail = fmt.Sprintf("%s has no row, %s has done version %d", target.Name(), target.Consumer(), *a.Done)
			}
		case there && version > *a.DoneNow && a.KeptFrom != nil && version >= *a.KeptFrom:
			if again == nil {
				if again, err = r.doneAgain(ctx, target, ids); err != nil {
					return page{}, err
				}
			}
			now := again[a.ID]
			if now.DoneNow == nil || version <= *now.DoneNow {
				continue
			}
			f.Kind, f.AggregateVersion = reconciliation.KindProjectionAhead, version
			f.Detail = fmt.Sprintf("%s is at version %d, %s has done no more than %d", target.Name(), version, target.Consumer(), *now.DoneNow)
		default:
			continue
		}
		found.findings = append(found.findings, f)
	}
	return found, nil
}

// clearTarget asks the projection about the findings that the comparison has not made again. Their events or inbox rows may be deleted,
// so only the projection can show that they are put right.
func (r *run) clearTarget(ctx context.Context, target Target) error {
	unfound, err := r.unfound(ctx, r.db, reconciliation.KindProjectionBehind, reconciliation.KindProjectionAhead)
	if err != nil {
		return err
	}
	unfound = slices.DeleteFunc(unfound, func(f Finding) bool {
		return f.State != reconciliation.FindingOpen || f.Subject != target.Name()+"/"+f.AggregateID
	})
	for some := range slices.Chunk(unfound, r.config.PageSize) {
		if err := r.lease.Keep(ctx); err != nil {
			return err
		}
		ids := make([]string, len(some))
		for i, f := range some {
			ids[i] = f.AggregateID
		}
		has, err := r.versionsOf(ctx, target, ids)
		if err != nil {
			return err
		}
		done, err := r.doneAgain(ctx, target, ids)
		if err != nil {
			return err
		}
		cleared := slices.DeleteFunc(some, func(f Finding) bool {
			version, handled := has[f.AggregateID], done[f.AggregateID].DoneNow
			if f.Kind == reconciliation.KindProjectionBehind {
				return version < f.AggregateVersion
			}
			return version >= f.AggregateVersion && (handled == nil || version > *handled)
		})
		if err := r.fenced(ctx, func(tx *sql.Tx) error { return r.clear(ctx, tx, cleared) }); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) versionsOf(ctx context.Context, target Target, ids []string) (map[string]int64, error) {
	versions, err := guard.Ask(r.logger, "Target.Versions", func() ([]Version, error) { return target.Versions(ctx, ids) })
	has := map[string]int64{}
	for _, v := range versions {
		has[v.AggregateID] = v.Version
	}
	return has, err
}

func (r *run) doneAgain(ctx context.Context, target Target, ids []string) (map[string]progressOf, error) {
	list, err := r.doneBy(ctx, r.fromPrimary, target, ids)
	byID := map[string]progressOf{}
	for _, a := range list {
		byID[a.ID] = a
	}
	return byID, err
}

func (r *run) doneBy(ctx context.Context, read reader, target Target, ids []string) ([]progressOf, error) {
	var list []progressOf
	err := read(ctx, &list, targetSQL, r.watermark.Snapshot, target.AggregateType(), pq.Array(ids), target.Consumer(), r.since)
	return list, err
}
