package adopt

import (
	"context"
	_ "embed"
	"fmt"
	"slices"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/groups.sql
var groupsSQL string

const consumersSQL = `select consumer from {{schema}}.inbox_consumer where topic = $1 and witness is null`

// tableGroup is a consumer group of watermill-sql. An import leaves its offset alone, so it continues there after a rollback.
type tableGroup struct {
	name  string
	acked int64
	level bool // no group is ahead of it
}

type tableGroups []tableGroup

func (j *job) groupsOf(ctx context.Context, on postgres.Querier, s source) (tableGroups, error) {
	if s.kind != kindOffset {
		return nil, nil
	}
	return postgres.Collect(ctx, on, func(g *tableGroup) []any { return []any{&g.name, &g.acked, &g.level} }, j.on(s, groupsSQL))
}

func (all tableGroups) level() bool {
	return !slices.ContainsFunc(all, func(g tableGroup) bool { return !g.level })
}

func (all tableGroups) names() (names []string) {
	for _, g := range all {
		names = append(names, g.name)
	}
	return names
}

// examineGroups reports a table that several consumer groups read.
func (j *job) examineGroups(ctx context.Context, s source) error {
	all, err := j.groupsOf(ctx, j.db, s)
	switch {
	case err != nil || len(all) < 2:
		return err
	case !j.alone():
		j.report.problemf("The groups %q read table %s, which gets no rows after the import. Move all but the forwarder to the broker, and delete their rows from %s. "+
			"Keep a copy of those rows: without its row, a group that returns to the table handles all of it again.", all.names(), s.quoted, s.rules.Offsets)
	case all.level():
		j.report.notef("The groups %q stand at the same row of table %s. Give each a consumer, and keep their rows in %s for a rollback.",
			all.names(), s.quoted, s.rules.Offsets)
	default:
		j.report.problemf("The groups %q stand at different rows of table %s, but all consumers get the same imported rows. "+
			"Stop the writers until the groups have caught up, stop the groups, and plan again.", all.names(), s.quoted)
		for _, g := range all {
			if !g.level {
				j.report.notef("Group %q is behind, at offset %d. It stores its offset only after a whole batch, so it may have handled later rows. "+
					"If it is stuck, stop it, take the failing message's UUID from its log, and handle that message by hand. If your handler writes in the "+
					"subscriber's transaction, also handle the rows before that message. Then skip up to it, and start the group again: "+
					`update %s set (offset_acked, last_processed_transaction_id) = (select "offset", transaction_id from %s where uuid = 'UUID' `+
					`and (transaction_id, "offset") > (last_processed_transaction_id, coalesce(offset_acked, 0)) order by 2, 1 limit 1) where consumer_group = %s;`,
					g.name, g.acked, s.rules.Offsets, s.quoted, pq.QuoteLiteral(g.name))
			}
		}
	}
	return nil
}

// requireLevelGroups repeats that check under the import's lock. The rows that only one group has handled since would take effect twice.
func (j *job) requireLevelGroups(ctx context.Context, tx postgres.Querier, s source) error {
	all, err := j.groupsOf(ctx, tx, s)
	if err == nil && !all.level() {
		err = fmt.Errorf("%w: the groups %q of table %s have moved apart, so nothing was changed: stop them, and plan again", command.ErrConflict, all.names(), s.quoted)
	}
	return err
}

// groupsWithoutConsumer lists the groups of a plain table whose consumers have never started, although another consumer has.
// A consumer is named like its group. Where the names cannot tell, each group needs one consumer of any name.
func (j *job) groupsWithoutConsumer(ctx context.Context, on postgres.Querier, s source, all tableGroups) ([]string, error) {
	if s.rules.PlainTopic == "" {
		return nil, nil
	}
	consumers, err := texts(ctx, on, j.sql(consumersSQL), s.rules.PlainTopic)
	if err != nil || len(consumers) == 0 {
		return nil, err
	}
	unmatched := slices.DeleteFunc(all.names(), func(name string) bool { return slices.Contains(consumers, name) })
	if len(consumers) < len(all) {
		return unmatched, nil
	}
	if renamed := len(unmatched) == len(all); renamed {
		return nil, nil
	}
	return slices.DeleteFunc(unmatched, func(name string) bool { return name == "" }), nil
}

// noteReturningGroups says which groups a rollback restores.
func (j *job) noteReturningGroups(ctx context.Context, s source) error {
	all, err := j.groupsOf(ctx, j.db, s)
	if len(all) > 0 {
		j.report.notef("After a rollback, the groups %q continue where they stopped. Any other group has no row in %s, and would handle the whole table.", all.names(), s.rules.Offsets)
	}
	return err
}
