package adopt

import (
	"context"
	"slices"
	"strings"

	"github.com/millrace-go/millrace/internal/format/suggest"
)

// planDatabase is the command plan. Unless the flags describe one table, it plans the plain tables as --plain-tables would
// import them, and each other table as a forwarder's.
func (j *job) planDatabase(ctx context.Context) error {
	if j.table != "" || len(j.topics) > 0 {
		return j.planTables(ctx)
	}
	c, err := readCatalog(ctx, j.db)
	if err != nil {
		return err
	}
	all, err := j.chooseTables(ctx, c)
	if err != nil {
		return err
	}
	if len(all) < 2 && !slices.ContainsFunc(all, choice.plain) {
		return j.planTables(ctx)
	}
	var rest []choice
	for _, t := range all {
		if t.verdict != otherTable && t.verdict != needsTable && t.name != requeueTable {
			rest = append(rest, t)
		} else if err := j.planTable(ctx, c, t.source); err != nil {
			return err
		}
	}
	j.noteUnchecked(uncheckedOfImport)
	return j.planImport(ctx, rest)
}

func (j *job) planPlainTables(ctx context.Context) error {
	all, err := j.findPlainTables(ctx)
	if err != nil {
		return err
	}
	return j.planImport(ctx, all)
}

func (j *job) verifyPlainTables(ctx context.Context) error {
	all, err := j.findPlainTables(ctx)
	if err != nil {
		return err
	}
	if err := j.planChosen(ctx, all); err != nil {
		return err
	}
	return j.verifyPlanned(ctx)
}

// planImport names running subscribers in notes and not as problems, because a team plans while its old code runs.
func (j *job) planImport(ctx context.Context, all []choice) error {
	subscribed, err := j.subscribedTables(ctx, plainSources(all))
	if err != nil {
		return err
	}
	for _, name := range subscribed {
		j.report.notef(stillRead, name)
	}
	return j.planChosen(ctx, all)
}

func (j *job) planChosen(ctx context.Context, all []choice) error {
	tables := plainSources(all)
	planned, err := j.tryEach(ctx, tables, (*job).planTables)
	if err != nil {
		return err
	}
	j.report.add(planned)
	remedies := j.noteSkipped(all)
	j.report.Problems = append(j.report.Problems, remedies...)
	if slices.ContainsFunc(tables, func(s source) bool { return !s.fires }) {
		j.report.notef("To import the plain tables, run this with the same settings%s: %s", j.onlyYours(), j.importCommand(all))
	}
	return nil
}

// selection returns the flags that choose tables, for a command that this one advises. It names the user's topics, or else those of
// the plain tables and more.
func (j *job) selection(all []choice, more []string) string {
	topics := j.only
	if len(topics) == 0 {
		for _, s := range plainSources(all) {
			topics = append(topics, s.rules.PlainTopic)
		}
		topics = union(topics, j.include, more)
	}
	return "--plain-tables --only " + strings.Join(topics, ",")
}

// onlyYours is the caution for advice whose topics the user has not named.
func (j *job) onlyYours() string {
	if len(j.only) > 0 {
		return ""
	}
	return ", and without the topics of other services"
}

func (j *job) importCommand(all []choice) string {
	words := []string{"millrace adopt import", j.selection(all, nil)}
	if !j.onKafka() {
		words = append(words, "--broker", j.config.Broker)
	}
	for _, key := range j.rules.Keys {
		words = append(words, "--key", suggest.ShellWord(key))
	}
	if j.rules.AllowKeyChange {
		words = append(words, "--allow-key-change")
	}
	if len(j.include) > 0 {
		words = append(words, "--include", strings.Join(j.include, ","))
	}
	return strings.Join(append(words, "--yes"), " ")
}
