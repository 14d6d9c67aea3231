package crash

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/tools/recording"
	"github.com/millrace-go/millrace/lab"
	"github.com/millrace-go/millrace/migrations"
)

// otherSuffix is added to the stage's schema to name the schema of a backup, or of a second database.
const otherSuffix = "_other"

//go:embed sql/consumer_tables.sql
var consumerTablesSQL string

// restored sets the consumer's tables back to a backup, while Kafka keeps the group's newer offsets.
func restored(ctx context.Context, t *turn) error {
	if err := t.relayWith(ctx, 1); err != nil {
		return err
	}
	if _, err := t.round(ctx, 0, workerSpec{}); err != nil {
		return err
	}
	restore, err := t.backUp(ctx)
	if err != nil {
		return err
	}
	if _, err := t.round(ctx, 1, workerSpec{}); err != nil {
		return err
	}
	if _, err := t.db.ExecContext(ctx, restore); err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	left, err := t.count(ctx, "select count(*) from {{journal}}.effect")
	if err != nil {
		return err
	}
	t.result.Observed["effects_in_backup"] = left
	if left != aggregates {
		t.result.add(fmt.Sprintf("%d effects after the restore", left))
	}
	report, err := t.reconciliation(ctx)
	if err != nil {
		return err
	}
	t.result.Observed["findings_before_start"] = report.AnomaliesTotal
	if report.Balanced {
		t.result.add("the ledger balances although the restore has lost effects")
	}
	if _, err := t.round(ctx, 2, workerSpec{}); err != nil {
		return err
	}
	if err := t.settle(ctx); err != nil {
		return err
	}
	if err := t.balance(ctx); errors.Is(err, errUnbalanced) {
		t.result.add(err.Error())
	} else if err != nil {
		return err
	}
	return t.judge(ctx, t.result)
}

// backUp copies the tables that a consumer writes. It returns the statements that put the copy back. The outbox and the writer's
// journal are not in the backup, as if they were in the database of another service.
func (s *stage) backUp(ctx context.Context) (restore string, err error) {
	var tables []string
	if err := s.db.QueryRowContext(ctx, consumerTablesSQL, s.name, s.name+journalSuffix).Scan(pq.Array(&tables)); err != nil {
		return "", fmt.Errorf("back up: %w", err)
	}
	backup := pq.QuoteIdentifier(s.name + otherSuffix)
	copying := "create schema " + backup + ";" //nolint:gosec // the name is quoted
	restore = "truncate " + strings.Join(tables, ", ") + ";"
	for n, table := range tables {
		copying += fmt.Sprintf("create table %s.table_%d as table %s;", backup, n, table)
		restore += fmt.Sprintf("insert into %s overriding system value table %s.table_%d;", table, backup, n)
	}
	if _, err := s.db.ExecContext(ctx, copying); err != nil {
		return "", fmt.Errorf("back up: %w", err)
	}
	return restore, nil
}

// twoDatabases lets a consumer with tables of its own join the group: first a pipeline's, which refuses the group's offsets, then
// one without a pipeline, which takes them.
func twoDatabases(ctx context.Context, t *turn) error {
	other := t.name + otherSuffix
	journal, err := recording.NewJournal(recording.JournalConfig{Schema: other + journalSuffix})
	if err != nil {
		return err
	}
	if err := errors.Join(migrations.Up(ctx, t.db, migrations.Config{Schema: other, Shards: t.shards}), journal.Create(ctx, t.db)); err != nil {
		return err
	}
	if err := t.relayWith(ctx, 1); err != nil {
		return err
	}
	if _, err := t.round(ctx, 0, workerSpec{}); err != nil {
		return err
	}
	if err := t.refused(ctx, other); err != nil {
		return err
	}
	logged := 0
	for n, schema := range []string{other, t.name} {
		consumer, err := t.round(ctx, 2+n, workerSpec{Schema: schema, Way: onBare})
		if err != nil {
			return err
		}
		if consumer.sawForeign() {
			logged++
		}
	}
	t.result.Observed["errors_logged"] = logged
	if logged != 2 {
		t.result.add(fmt.Sprintf("%d of 2 consumers logged the offsets of another database", logged))
	}
	if err := t.settle(ctx); err != nil {
		return err
	}
	taken, err := journal.History(ctx, t.db)
	if err != nil {
		return err
	}
	return t.judgeGap(ctx, taken.Effects)
}

// refused offers the second round to a consumer that must refuse it. The first database must then get all of it.
func (t *turn) refused(ctx context.Context, schema string) error {
	if err := t.send(ctx, 1); err != nil {
		return err
	}
	consumer, err := t.start(workerSpec{Role: consumerRole, Schema: schema})
	if err != nil {
		return err
	}
	if err := impatient(await(ctx, consumer.foreign, consumer.exited)); err != nil {
		return err
	}
	if !consumer.sawForeign() {
		t.result.add("the second database did not refuse the group's offsets")
	}
	t.end(consumerRole)
	if _, err := t.round(ctx, 1, workerSpec{}); err != nil {
		return err
	}
	h, err := t.history(ctx)
	for _, v := range lab.Judge(h) {
		t.result.add("after the refusal: " + v.String())
	}
	t.result.Observed["skipped_after_refusal"] = len(h.Committed) - len(h.Effects)
	return err
}

// judgeGap expects the checker and the ledger to miss exactly the events that took effect in the other database.
func (t *turn) judgeGap(ctx context.Context, taken []lab.Effect) error {
	h, err := t.history(ctx)
	if err != nil {
		return err
	}
	count(h, t.result.Observed)
	t.result.add(t.unwell...)
	gap, checked, reconciled := map[string]bool{}, map[string]bool{}, map[string]bool{}
	for _, e := range taken {
		gap[e.EventID] = true
	}
	for _, v := range lab.Judge(h) {
		switch {
		case v.Kind == lab.OffsetPastEvent:
			checked[v.Subject] = true
		case v.Kind != lab.ReorderedInEffect || !gap[v.Subject]: // Later versions overtake a skipped one.
			t.result.add(v.String())
		}
	}
	report, err := t.reconciliation(ctx)
	if err != nil {
		return err
	}
	for _, f := range report.Anomalies {
		var from, to int64
		offsets := f.Subject[strings.LastIndex(f.Subject, "/")+1:]
		if _, err := fmt.Sscanf(offsets, "%d-%d", &from, &to); err != nil || f.Kind != "skipped" {
			t.result.add(fmt.Sprintf("the ledger reports %s %s", f.Kind, f.Subject))
			continue
		}
		for _, r := range h.Records {
			if r.Partition == *f.Partition && r.Offset >= from && r.Offset <= to {
				reconciled[r.EventID] = true
			}
		}
	}
	t.result.Observed["in_other_database"], t.result.Observed["losses_reported"], t.result.Observed["losses_reconciled"] = len(gap), len(checked), len(reconciled)
	if len(gap) != aggregates || !maps.Equal(gap, checked) || !maps.Equal(gap, reconciled) {
		t.result.add(fmt.Sprintf("the other database has %v, the checker misses %v, and the ledger misses %v",
			slices.Sorted(maps.Keys(gap)), slices.Sorted(maps.Keys(checked)), slices.Sorted(maps.Keys(reconciled))))
	}
	return nil
}

// round sends the n-th event of each aggregate, and runs a consumer until the group has read the whole topic.
func (s *stage) round(ctx context.Context, n int, spec workerSpec) (*process, error) {
	if err := s.send(ctx, n); err != nil {
		return nil, err
	}
	spec.Role = consumerRole
	consumer, err := s.start(spec)
	if err != nil {
		return nil, err
	}
	err = s.settled(ctx, s.drained)
	s.end(consumerRole)
	return consumer, err
}

// send writes the n-th event of each aggregate, unless it is written, and waits until a relay has sent it.
func (s *stage) send(ctx context.Context, n int) error {
	s.ask(numbers(n*aggregates, (n+1)*aggregates))
	if err := s.write(ctx); err != nil {
		return err
	}
	return s.settled(ctx, s.is(0, unsentSQL))
}
