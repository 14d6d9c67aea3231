package adopt

import (
	"context"
	_ "embed"
	"fmt"
	"slices"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/internal/database/eventlog"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/suggest"
)

var (
	//go:embed sql/readers.sql
	readersSQL string
	//go:embed sql/left_in_inbox.sql
	leftInInboxSQL string
)

// unsentDueSQL follows unsent.sql.
const unsentDueSQL = `select count(*) from unsent where not scheduled`

// reader is a row of readers.sql.
type reader struct{ consumer, topic, cursor, first string }

// examineReaders reports the sent events that a rollback would strand on PostgreSQL alone, where the old code reads only its table.
func (j *job) examineReaders(ctx context.Context, on postgres.Querier, s source, topics, imported []string) error {
	if alone, err := eventlog.InUse(ctx, on, j.config.Schema); err != nil || !alone {
		return err
	}
	groups, err := j.groupsOf(ctx, on, s)
	if err != nil {
		return err
	}
	unstarted, err := j.groupsWithoutConsumer(ctx, on, s, groups)
	if err != nil {
		return err
	}
	readers, err := postgres.Collect(ctx, on, func(r *reader) []any { return []any{&r.consumer, &r.topic, &r.cursor, &r.first} },
		j.sql(readersSQL), pq.Array(topics), pq.Array(union(topics, imported)), len(unstarted) > 0)
	if err != nil {
		return err
	}
	for _, r := range readers {
		var events int64
		query := j.stranded(r)
		if err := postgres.QueryRow(ctx, on, "select count(*) from ("+query+") e").Scan(&events); err != nil {
			return err
		}
		if events == 0 {
			continue
		}
		who, forget := "No consumer has read", "forget-topic "+r.topic+" --override"
		if r.consumer != "" {
			who, forget = `Consumer "`+r.consumer+`" has not finished`, "forget "+suggest.ShellWord(r.consumer)+" --topic "+r.topic
		} else if len(unstarted) > 0 {
			who = fmt.Sprintf("No consumer of the groups %q has read", unstarted)
			j.report.notef(`If the groups %q are gone, or their consumers have other names, copy nothing. Only run "millrace retention %s --reason rollback".`,
				unstarted, forget)
		}
		advice, copying := j.wayToOldCode(s, r, groups, unstarted)
		j.report.problemf("%s %d sent events of topic %s, and the old code would never get them. Run Millrace's consumer until it has finished them. "+
			"If its handler keeps failing, stop it and all relays, and save the events with the first statement below. %s "+
			`Then run "millrace retention %s --reason rollback", and repeat the rollback. See docs/guides/adopt.md#a-consumer-is-behind.`+
			"\ncreate table unfinished as %s;%s", who, events, r.topic, advice, forget, query, copying)
	}
	return nil
}

// examineRolledBack reports the events of tables that were rolled back before s. A consumer of s can have published those events
// while it caught up. own lists the topics of s. A repeated rollback skips this check, or two such tables would wait for each other.
func (j *job) examineRolledBack(ctx context.Context, c catalog, s source, own []string) error {
	if alone, err := eventlog.InUse(ctx, j.db, j.config.Schema); err != nil || !alone || !s.adopted() {
		return err
	}
	for _, other := range c.messages {
		last, _, err := j.lastImport(ctx, other)
		if err != nil {
			return err
		}
		topics := slices.DeleteFunc(last.Topics, func(topic string) bool { return slices.Contains(own, topic) })
		if other.adopted() || len(topics) == 0 || slices.ContainsFunc(j.earlier, func(e source) bool { return e.quoted == other.quoted }) {
			continue
		}
		var events int64
		if err := postgres.QueryRow(ctx, j.db, j.sql(unsentSQL+unsentDueSQL), pq.Array(topics), "0").Scan(&events); err != nil {
			return err
		}
		if events > 0 {
			j.report.problemf("%d events wait in the outbox for table %s, which was rolled back, and the old code would never get them. "+
				"Repeat that table's rollback first.", events, other.quoted)
		}
		if err := j.examineReaders(ctx, j.db, source{}, topics, topics); err != nil {
			return err
		}
	}
	return nil
}

// noteLeftInInbox names the events that no broker delivers again. On another broker, waiting events are no problem, because
// their consumer may stay with Millrace.
func (j *job) noteLeftInInbox(ctx context.Context, topics []string) error {
	return postgres.Each(ctx, j.db, j.sql(leftInInboxSQL), []any{pq.Array(topics), j.config.Broker == config.OtherBroker}, func(scan postgres.Scan) error {
		var consumer, state string
		var events int64
		if err := scan(&consumer, &state, &events); err != nil {
			return err
		}
		j.report.notef(`%d %s events of consumer %q stay in the inbox, and the old code never gets them: see "millrace dlq list --state %[2]s".`, events, state, consumer)
		return nil
	})
}
