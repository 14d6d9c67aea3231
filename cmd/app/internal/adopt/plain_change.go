package adopt

import (
	"context"
	"fmt"
	"slices"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
)

func (j *job) importPlainTables(ctx context.Context) error {
	all, err := j.findPlainTables(ctx)
	if err != nil {
		return err
	}
	if len(j.only) == 0 {
		j.report.problemf("Name your own topics with --only. A table does not show whose it is, and its subscribers get no more messages after an import.")
		return j.planChosen(ctx, all)
	}
	tables := plainSources(all)
	for _, s := range tables {
		if j.rules.Keys != nil && !slices.Equal(j.rulesFor(s.rules.PlainTopic).Keys, s.rules.Keys) {
			j.report.notef("Table %s keeps the keys %q of its import. To change them, roll it back first.", s.quoted, s.rules.Keys)
		}
	}
	subscribed, err := j.subscribedTables(ctx, tables)
	if err != nil {
		return err
	}
	for _, name := range subscribed {
		j.report.problemf(stillRead, name)
	}
	if err := j.changeEach(ctx, tables, (*job).importTable); err != nil {
		return err
	}
	remedies := j.noteSkipped(all)
	if len(remedies) > 0 && len(j.report.Problems) == 0 && len(tables) > 0 && !j.confirmation.DryRun {
		j.report.unfinished = "the plain tables are imported, but some skipped tables may be plain too"
	}
	j.report.Problems = append(j.report.Problems, remedies...)
	return nil
}

func (j *job) rollBackPlainTables(ctx context.Context) error {
	tables, err := j.importedPlainTables(ctx)
	if err != nil {
		return err
	}
	for _, topic := range j.only {
		if !slices.ContainsFunc(tables, func(s source) bool { return s.rules.PlainTopic == topic }) {
			return fmt.Errorf("%w: --only %s: no plain table was imported for that topic", command.ErrNotFound, topic)
		}
	}
	if len(tables) == 0 {
		return fmt.Errorf("%w: no plain table was ever imported: for a forwarder's table, use --table", command.ErrNotFound)
	}
	owners := map[string]string{}
	for _, s := range tables {
		if other, shared := owners[s.rules.PlainTopic]; shared {
			j.report.problemf("Tables %s and %s were both imported for topic %s. Roll back with --table, and begin with the table that should get its events.",
				other, s.quoted, s.rules.PlainTopic)
		}
		owners[s.rules.PlainTopic] = s.quoted
	}
	return j.changeEach(ctx, tables, (*job).rollBackTable)
}

// importedPlainTables lists the tables that were rolled back first, and then the adopted ones. The outbox can have later events
// for the former, and examineRolledBack stops other rollbacks until those have returned.
func (j *job) importedPlainTables(ctx context.Context) ([]source, error) {
	c, err := readCatalog(ctx, j.db)
	if err != nil {
		return nil, err
	}
	var returned, adopted []source
	for _, s := range c.messages {
		last, _, err := j.lastImport(ctx, s)
		if err != nil {
			return nil, err
		}
		if s.adopted() && s.home != j.config.Schema || !s.adopted() && last.Rules.PlainTopic == "" {
			continue
		}
		s, err = j.complete(c, s, last.Rules)
		switch {
		case s.rules.PlainTopic != "" && j.leavesOut(s.rules.PlainTopic):
			j.report.skip(s, notInOnly)
		case err != nil:
			return nil, err
		case s.rules.PlainTopic == "":
			j.report.skip(s, "it belongs to a forwarder, so roll it back with --table")
		case s.adopted():
			adopted = append(adopted, s)
		default:
			returned = append(returned, s)
		}
	}
	return append(returned, adopted...), nil
}

// changeEach changes no table unless all pass a dry run. Each table then has its own transaction, so only its own writers wait.
func (j *job) changeEach(ctx context.Context, tables []source, change step) error {
	tried, err := j.tryEach(ctx, tables, change)
	if err != nil {
		return err
	}
	passed := len(tried.Problems) == 0 && len(j.report.Problems) == 0
	if passed {
		if err := j.confirm(tried); err != nil {
			return err
		}
	}
	if j.confirmation.DryRun || !passed {
		j.report.add(tried)
		return nil
	}
	for done, s := range tables {
		one := j.forTable(s, command.Confirmation{Yes: true})
		if err := change(one, ctx); err == nil {
			j.report.add(one.report)
		} else if done == 0 || ctx.Err() != nil {
			return fmt.Errorf("table %s: %w", s.quoted, err)
		} else {
			j.report.problemf("Table %s: %v", s.quoted, err)
		}
		if len(j.report.Problems) > 0 {
			if done > 0 {
				j.report.unfinished = fmt.Sprintf("stopped at table %s, after %d of %d tables: run the same again to continue", s.quoted, done, len(tables))
			}
			break
		}
	}
	return nil
}

// tryEach returns the sum of a dry run for each table.
func (j *job) tryEach(ctx context.Context, tables []source, do step) (*report, error) {
	sum := newReport(true)
	for i, s := range tables {
		one := j.forTable(s, command.Confirmation{DryRun: true})
		one.earlier = tables[:i]
		if err := do(one, ctx); err != nil {
			return nil, fmt.Errorf("table %s: %w", s.quoted, err)
		}
		sum.add(one.report)
	}
	return sum, nil
}

// forTable returns the job that --table and --plain-topic would start.
func (j *job) forTable(s source, confirmation command.Confirmation) *job {
	one := *j
	one.plainTables, one.table, one.rules = true, s.quoted, s.rules
	one.rules.AllowKeyChange = j.rules.AllowKeyChange
	one.confirmation, one.report = confirmation, newReport(confirmation.DryRun)
	return &one
}
