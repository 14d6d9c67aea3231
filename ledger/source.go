package ledger

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/postgres"
)

// Source lists your application's operations. It must be a journal: a committed operation never changes. A table that is updated in
// place cannot show what was committed at the watermark. For such a table, list each row's creation with its first version, or keep
// a journal.
//
// An event counts as an operation of its own if no Source covers its aggregate type.
//
// A run reports duplicates as KindDuplicateOperation. If it is interrupted between two operations with different ids and the same
// version, only the next run reports them.
type Source interface {
	// Name is unique, and stays the same from run to run.
	Name() string
	// AggregateTypes returns the types whose operations the source lists completely. No other source may cover them.
	AggregateTypes() []string
	// Operations returns up to limit operations committed at or after since, in the source's own order of ids. The page starts
	// after the id after. A zero since or an empty after sets no bound. A short page is the last one. A repeated call must return
	// the same operations.
	Operations(ctx context.Context, since time.Time, after string, limit int) ([]Operation, error)
}

// Operation is a change that your application committed. It needs an event with the same aggregate and version.
type Operation struct {
	ID               string // unique in its Source
	AggregateType    string
	AggregateID      string
	AggregateVersion int64
	CommittedAt      time.Time // by the database's clock
	// Failure names the business failure that ended the operation, or is empty. A failed operation needs no event.
	Failure string
}

// SQLSource is a Source that is a query.
type SQLSource struct {
	// SourceName and Types are the results of Name and AggregateTypes.
	SourceName string
	Types      []string
	// Query selects id, aggregate_type, aggregate_id, version, committed_at and failure (null or empty for none). Use no parameters
	// and no ORDER BY. Index id, because pages are read in the order of that column's type.
	Query string
	// DB runs the query. Use the primary or Config.Replica.
	DB *sql.DB
}

var _ Source = SQLSource{}

// Name is SourceName.
func (s SQLSource) Name() string { return s.SourceName }

// AggregateTypes are Types.
func (s SQLSource) AggregateTypes() []string { return s.Types }

// Operations runs the query.
func (s SQLSource) Operations(ctx context.Context, since time.Time, after string, limit int) ([]Operation, error) {
	statement, args := "select o.id::text, o.aggregate_type::text, o.aggregate_id::text, o.version, o.committed_at, "+
		"coalesce(o.failure::text, '') from ("+s.Query+") o where true", []any{}
	parameter := func(condition string, value any) {
		args = append(args, value)
		statement += fmt.Sprintf(condition, len(args))
	}
	// The parameters have no casts, so they take the columns' types and an index on id can be used.
	if after != "" {
		parameter(" and o.id > $%d", after)
	}
	if !since.IsZero() {
		parameter(" and o.committed_at >= $%d", since)
	}
	parameter(" order by o.id limit $%d", limit)
	return postgres.Collect(ctx, s.DB, func(o *Operation) []any {
		return []any{&o.ID, &o.AggregateType, &o.AggregateID, &o.AggregateVersion, &o.CommittedAt, &o.Failure}
	}, statement, args...)
}

var (
	//go:embed sql/operation.sql
	operationSQL string
	//go:embed sql/operation_counts.sql
	operationCountsSQL string
)

// passOperation finds the state of each operation of each source.
func (r *run) passOperation(ctx context.Context) error {
	var since time.Time
	if r.since != nil {
		since = *r.since
	}
	for _, source := range r.config.Sources {
		taken := positions{}
		err := walk(ctx, r, PassOperation, source.Name(), func(ctx context.Context, after string) (page, error) {
			size := r.config.PageSize
			operations, err := source.Operations(ctx, since, after, size+1)
			if err != nil {
				return page{}, err
			}
			// The next page starts after the last id, so it would skip a repetition of that id.
			if len(operations) > size && operations[size].ID != operations[size-1].ID {
				operations = operations[:size]
			}
			if len(operations) > 0 && operations[len(operations)-1].ID == after {
				return page{}, errors.New("a page ends where the one before it ended: operations have to come in the order of their ids")
			}
			found, err := r.judge(ctx, source.Name(), operations, taken)
			found.last = len(operations) < size
			return found, err
		})
		if err != nil {
			return fmt.Errorf("source %s: %w", source.Name(), err)
		}
	}
	return nil
}

// fate describes the outcome of an operation's events.
type fate struct {
	Events    bool    `json:"events"` // it has some
	Positions []int64 `json:"positions"`
	State     *string `json:"state"` // nil = none in the run
}

// judge counts the operations committed by the watermark. An operation with events belongs to the run if any of its events does.
func (r *run) judge(ctx context.Context, source string, operations []Operation, taken positions) (page, error) {
	found := page{counts: counts{Rows: int64(len(operations)), States: map[string]int64{}}}
	if len(operations) == 0 {
		return found, nil
	}
	fates, err := r.fates(ctx, r.evidence, operations)
	if err != nil {
		return page{}, err
	}
	if r.config.Replica != nil {
		// The source may be ahead of the replica.
		if err := r.fatesAgain(ctx, operations, fates); err != nil {
			return page{}, err
		}
	}
	for i, o := range operations {
		fate := fates[i]
		switch {
		case r.since != nil && o.CommittedAt.Before(*r.since):
			continue
		case fate.Events && fate.State == nil, !fate.Events && o.CommittedAt.After(r.watermark.Time):
			continue
		}
		found.counts.Operations++
		switch {
		case i > 0 && operations[i-1].ID == o.ID:
			found.findings = append(found.findings, duplicate(source, o, "the source lists this id more than once"))
		case o.Failure == "" && fate.Events && !taken.takeOne(fate.Positions):
			found.findings = append(found.findings, duplicate(source, o, "another operation has the same aggregate, version and event"))
		}
		switch {
		case o.Failure != "":
			found.counts.States[StateFailedBySource]++
			if !fate.Events { // this marker keeps the version pass from reporting a gap
				found.findings = append(found.findings, Finding{
					Kind: KindVersionGap, Subject: fmt.Sprintf("%s/%s/%d", o.AggregateType, o.AggregateID, o.AggregateVersion), State: FindingPart,
					AggregateType: o.AggregateType, AggregateID: o.AggregateID, AggregateVersion: o.AggregateVersion,
					Detail: "the operation failed, and needs no event",
				})
			}
		case !fate.Events:
			found.counts.States[StateNoEvent]++
			found.findings = append(found.findings, Finding{
				Kind: KindNoIntent, Subject: source + "/" + o.ID, Source: source, OperationID: o.ID,
				AggregateType: o.AggregateType, AggregateID: o.AggregateID, AggregateVersion: o.AggregateVersion,
				CommittedAt: &o.CommittedAt, Detail: "committed without an event",
			})
		default:
			found.counts.States[*fate.State]++
		}
	}
	found.place = operations[len(operations)-1].ID
	return found, nil
}

func duplicate(source string, o Operation, detail string) Finding {
	return Finding{
		Kind: KindDuplicateOperation, Subject: source + "/" + o.ID, Source: source, OperationID: o.ID,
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

func (r *run) fates(ctx context.Context, read reader, operations []Operation) ([]fate, error) {
	var types, ids []string
	var versions []int64
	for _, o := range operations {
		types, ids, versions = append(types, o.AggregateType), append(ids, o.AggregateID), append(versions, o.AggregateVersion)
	}
	var fates []fate
	err := read(ctx, &fates, operationSQL+classifySQL+operationCountsSQL,
		append(r.classifyArguments(), pq.Array(types), pq.Array(ids), pq.Array(versions), pq.Array(leastFarFirst))...)
	if err == nil && len(fates) != len(operations) {
		err = fmt.Errorf("%d operations were looked up and %d found", len(operations), len(fates))
	}
	return fates, err
}

// fatesAgain asks the primary about the operations for which the replica has no events.
func (r *run) fatesAgain(ctx context.Context, operations []Operation, fates []fate) error {
	var places []int
	var open []Operation
	for i, f := range fates {
		if !f.Events {
			places, open = append(places, i), append(open, operations[i])
		}
	}
	if len(open) == 0 {
		return nil
	}
	again, err := r.fates(ctx, r.fromPrimary, open)
	for i, f := range again {
		fates[places[i]] = f
	}
	return err
}
