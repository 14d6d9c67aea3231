package ledger

import (
	"context"
	"database/sql"
	_ "embed"
	"slices"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/reconciliation"
)

// A finding is a row of ledger_history, which outlives the runs that list it. Not finding it again closes nothing, because its evidence
// may have expired. So a run must clear it: history_carry.sql does that where the tables show the repair, and the passes call clear
// where only they can see it.

var (
	//go:embed sql/history_adopt.sql
	historyAdoptSQL string
	//go:embed sql/history_current.sql
	historyCurrentSQL string
	//go:embed sql/history_clear.sql
	historyClearSQL string
	//go:embed sql/history_carry.sql
	historyCarrySQL string
	//go:embed sql/history_end.sql
	historyEndSQL string
	//go:embed sql/history_store.sql
	historyStoreSQL string
	//go:embed sql/history_condense.sql
	historyCondenseSQL string
)

// current returns the findings of some kinds that had not ended when the run began.
func (r *run) current(ctx context.Context, kinds ...string) ([]Finding, error) {
	return findings(ctx, r.db, r.query(historyCurrentSQL), pq.Array(kinds), nil)
}

// unfound is current without the findings that the run has found again.
func (r *run) unfound(ctx context.Context, db postgres.Querier, kinds ...string) ([]Finding, error) {
	return findings(ctx, db, r.query(historyCurrentSQL), pq.Array(kinds), r.id)
}

// clear notes that the run has looked at the evidence of findings, and has seen no fault.
func (r *run) clear(ctx context.Context, tx *sql.Tx, cleared []Finding) error {
	subjects := map[string][]string{}
	for _, f := range cleared {
		subjects[f.Kind] = append(subjects[f.Kind], f.Subject)
	}
	for kind, list := range subjects {
		if _, err := tx.ExecContext(ctx, r.query(historyClearSQL), r.id, kind, pq.Array(list)); err != nil {
			return err
		}
	}
	return nil
}

// carry adds the open findings to the run that it has neither found again nor cleared.
func (r *run) carry(ctx context.Context, tx *sql.Tx, next proof) error {
	unfound, err := r.unfound(ctx, tx, reconciliation.KindDuplicateOperation, reconciliation.KindSkipped, reconciliation.KindBehindLog)
	if err != nil {
		return err
	}
	if err := r.clear(ctx, tx, slices.DeleteFunc(unfound, func(f Finding) bool { return !r.covers(f, next) })); err != nil {
		return err
	}
	_, err = tx.ExecContext(ctx, r.query(historyCarrySQL), r.id, pq.Array(r.topicNames()), pq.Array(r.plan.Sources), pq.Array(r.plan.Targets), r.since)
	return err
}

// covers reports whether the run would have found a finding about an operation or a consumer's offsets, if the fault still existed.
func (r *run) covers(f Finding, next proof) bool {
	if f.Kind == reconciliation.KindDuplicateOperation {
		return next.Sources[f.Source].Whole && (r.since == nil || f.CommittedAt != nil && !f.CommittedAt.Before(*r.since))
	}
	at := slices.IndexFunc(next.Readers, func(t topicReader) bool { return t.Consumer == f.Consumer && t.Topic == f.Topic })
	switch {
	case at < 0:
		return f.Peer != "" // the peer has retired its consumer
	case next.Readers[at].Witness != "": // the exceptions remember what an outside reader has missed
		return true
	case f.Kind == reconciliation.KindSkipped || r.isInput(f.Topic) && f.CommittedAt == nil:
		return next.Trails[f.Topic].Consumers[f.Consumer] != nil
	}
	// The event pass names lost events while their offsets lie below the partition's start, and while it can trust their inbox rows.
	return (r.eventsSince == nil || f.CommittedAt != nil && !f.CommittedAt.Before(*r.eventsSince)) &&
		slices.ContainsFunc(r.plan.Topics, func(p TopicReport) bool {
			return p.Topic == f.Topic && p.Partition == *f.Partition && p.Start > *f.Offset
		})
}

// record brings the history up to date with the run's findings, and counts those that have ended.
func (r *run) record(ctx context.Context, tx *sql.Tx, report *Report) error {
	if err := tx.QueryRowContext(ctx, r.query(historyEndSQL), r.id).Scan(&report.Repaired, &report.RepairSeconds, &report.Expired); err != nil {
		return err
	}
	_, err := tx.ExecContext(ctx, r.query(historyStoreSQL), r.id)
	return err
}
