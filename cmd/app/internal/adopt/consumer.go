package adopt

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/suggest"
)

var (
	//go:embed sql/inbox_state.sql
	inboxStateSQL string
	//go:embed sql/last_group.sql
	lastGroupSQL string
)

// unmarkTopicSQL deletes the marks and dead letters that an import wrote and nobody has changed.
const unmarkTopicSQL = `with unmarked as (delete from {{schema}}.inbox where consumer = $1 and topic = $2 and {{imported}} returning *)
select {{records}} from unmarked`

// unfinishedSQL counts the events that a consumer has acknowledged to Kafka, and that have had no effect yet.
const unfinishedSQL = `select count(*) from {{schema}}.inbox where consumer = $1 and topic = $2 and state in ('parked', 'blocked', 'dead')`

// importedStack takes the place of a stack trace in an imported dead letter, and identifies it.
const importedStack = "imported from a poison topic"

// onInbox fills in a statement in which {{imported}} selects the rows that an import wrote and nobody has changed.
// {{records}} counts rows, but the two marks of a record only once.
func (j *job) onInbox(template string) string {
	template = strings.ReplaceAll(template, "{{records}}", "count(distinct (kafka_partition, kafka_offset, case when state = 'dead' then event_id end))")
	return strings.ReplaceAll(j.sql(template), "{{imported}}",
		"(state = 'done' and attempts = 0 or state = 'dead' and replays = 0 and stack is not distinct from '"+importedStack+"')")
}

// group is a Kafka consumer group, as far as the job's topic is concerned.
type group struct {
	name     string
	next     map[int32]int64 // committed offsets
	members  bool            // on any topic
	reading  bool            // a member reads the topic, or may do so
	millrace bool            // its members use the balancer of package kafka, which is not Sarama's default
}

func (j *job) readGroup(ctx context.Context, name string) (g group, err error) {
	g = group{name: name, next: map[int32]int64{}}
	// The members come first: once they are gone, the offsets are final.
	described, err := j.admin.DescribeGroups(ctx, name)
	if err = errors.Join(err, described[name].Err); err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return g, fmt.Errorf("group %s: %w", name, err)
	}
	g.members, g.reading = len(described[name].Members) > 0, described[name].Readers(j.topics[0]) > 0
	g.millrace = g.members && described[name].Balancer == kgo.CooperativeStickyBalancer().ProtocolName()
	committed, err := j.admin.FetchOffsets(ctx, name)
	for n, o := range committed[j.topics[0]] {
		if o.At >= 0 {
			g.next[n] = o.At
		}
	}
	if err = errors.Join(err, committed.Error()); err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return g, fmt.Errorf("group %s: %w", name, err)
	}
	return g, nil
}

// ahead returns the offsets of from that are higher than those of to.
func (j *job) ahead(from, to group) (offsets kadm.Offsets) {
	for n, next := range from.next {
		if there, ok := to.next[n]; !ok || next > there {
			offsets.AddOffset(j.topics[0], n, next, -1)
		}
	}
	return offsets
}

// advance lets one group continue where the other has stopped. Kafka allows that only for a group without members.
func (j *job) advance(ctx context.Context, from, to group) error {
	offsets := j.ahead(from, to)
	if len(offsets) == 0 {
		return nil
	}
	if err := j.admin.CommitAllOffsets(ctx, to.name, offsets); err != nil {
		return fmt.Errorf("copy the offsets of group %s to group %s: %w", from.name, to.name, err)
	}
	return nil
}

// groups returns the old consumer's group and the group of Millrace's consumer, which may be the same.
// Without --group, the old group is that of the last import. A rollback accepts no other, because the old consumer would
// repeat every event since the import.
func (j *job) groups(ctx context.Context, rollback bool) (old, own group, err error) {
	var last string
	if err := postgres.QueryRow(ctx, j.db, j.sql(lastGroupSQL), actionImport, "consumer "+j.consumer, j.topics[0]).Scan(&last); err != nil {
		return old, own, err
	}
	j.group = cmp.Or(j.group, last, j.consumer)
	if rollback && last != "" && j.group != last {
		return old, own, fmt.Errorf("%w: consumer %q was imported from group %q, not %q: remove --group", command.ErrConflict, j.consumer, last, j.group)
	}
	if old, err = j.readGroup(ctx, j.group); err != nil || j.group == j.consumer {
		return old, old, err
	}
	own, err = j.readGroup(ctx, j.consumer)
	return old, own, err
}

// examineConsumer counts the records that lack their inbox row. It tells earlyf what must change before Millrace's consumer starts.
func (j *job) examineConsumer(ctx context.Context, earlyf func(string, ...any)) (old, own group, err error) {
	if old, own, err = j.groups(ctx, false); err != nil {
		return old, own, err
	}
	if len(old.next) == 0 {
		return old, own, fmt.Errorf(`%w: group %q has no offsets on topic %s: check --group with "millrace lag". If the group is right, %s`,
			command.ErrNotFound, j.group, j.topics[0], j.resetAdvice(j.topics[0]))
	}
	switch {
	case old.name != own.name && old.reading && own.reading:
		j.report.problemf("The groups %q and %q both read the topic, so events take effect twice. Stop the old consumer.", old.name, own.name)
	case old.reading && (old.name != own.name || !old.millrace):
		earlyf("A consumer of group %q is running. If it is the old one, stop it and run the import before you start Millrace's.", old.name)
	}
	if err := j.examineUncommitted(ctx, old, own, earlyf); err != nil {
		return old, own, err
	}
	m := &marking{job: j, next: old.next}
	if err := m.run(ctx); err != nil {
		return old, own, err
	}
	if old.reading { // the last import is still to come, or Millrace's consumer has taken over
		m.reportOpen(earlyf)
	} else {
		m.reportOpen(j.report.problemf)
		j.stoppedAt = old.next
	}
	j.report.Pending, j.report.Importable, j.report.DeadLetters = m.missing+m.dead, m.missing+m.dead, m.dead
	if m.mismatched > 0 {
		j.report.notef("%d records have the id of a record with another payload. If they are read again, they become dead letters.", m.mismatched)
	}
	return old, own, j.noteUnfinished(ctx)
}

// examineUncommitted names the partitions in which neither group has an offset. By default, watermill-kafka begins such a partition at
// its end, and commits only after the next record. Millrace's consumer would begin at the oldest record.
func (j *job) examineUncommitted(ctx context.Context, old, own group, earlyf func(string, ...any)) error {
	topic := j.topics[0]
	starts, ends, err := j.bounds(ctx, topic)
	if err != nil {
		return err
	}
	var partitions []string
	var records int64
	for _, n := range slices.Sorted(maps.Keys(ends[topic])) {
		_, inOld := old.next[n]
		_, inOwn := own.next[n]
		if kept := ends[topic][n].Offset - starts[topic][n].Offset; kept > 0 && !inOld && !inOwn {
			partitions, records = append(partitions, fmt.Sprint(n)), records+kept
		}
	}
	if list := strings.Join(partitions, ","); list != "" {
		earlyf("Group %q has no offset in the partitions %s, so Millrace's consumer would handle all their %d records. To choose, %s.",
			old.name, list, records, j.resetAdvice(topic+":"+list))
	}
	return nil
}

// resetAdvice says how to give the old group the offsets that it lacks. partitions is a value for --topic of Kafka's tool.
func (j *job) resetAdvice(partitions string) string {
	return fmt.Sprintf(`stop its consumers, run "kafka-consumer-groups.sh --bootstrap-server BROKER --group %s --topic %s --reset-offsets --to-latest --execute", `+
		"and import again. If the old consumer was to read those records, use --to-earliest instead", suggest.ShellWord(j.group), partitions)
}

// noteUnfinished warns if the old group is named like another consumer of Millrace, whose offsets have passed unfinished events.
func (j *job) noteUnfinished(ctx context.Context) error {
	if j.group == j.consumer {
		return nil
	}
	var unfinished int64
	if err := postgres.QueryRow(ctx, j.db, j.sql(unfinishedSQL), j.group, j.topics[0]).Scan(&unfinished); err != nil {
		return err
	}
	if unfinished > 0 {
		j.report.notef("Consumer %q has %d parked, blocked or dead events. The import counts them as handled, so %q will not get them. "+
			"Finish them under the old name first.", j.group, unfinished, j.consumer)
	}
	return nil
}

func (j *job) planConsumer(ctx context.Context) error {
	_, _, err := j.examineConsumer(ctx, j.report.notef)
	return err
}

func (j *job) verifyConsumer(ctx context.Context) error {
	_, own, err := j.examineConsumer(ctx, j.report.problemf)
	if err != nil {
		return err
	}
	if len(own.next) == 0 && !own.members {
		j.report.problemf(`Group %q has no offsets on the topic. Run "millrace adopt import" with the same flags.`, own.name)
	}
	if j.report.Pending > 0 {
		j.report.problemf(`The inbox lacks %d handled records or poison messages. Run "millrace adopt import" with the same flags.`, j.report.Pending)
	}
	return nil
}

func (j *job) importConsumer(ctx context.Context) error {
	old, own, err := j.examineConsumer(ctx, j.report.notef)
	if err != nil {
		return err
	}
	if ok, err := j.proceed(); !ok {
		return err
	}
	if j.report.Pending == 0 {
		j.report.notef("The inbox already has every handled record.")
	} else {
		m := &marking{job: j, next: old.next, write: true}
		if err := m.run(ctx); err != nil {
			return fmt.Errorf("%w (run the same again: nothing is written twice)", err)
		}
	}
	if j.report.DeadLetters > 0 {
		j.report.notef("Before you replay the dead letters in a router of your own, use the pipeline's Middleware and Subscriber.")
	}
	// The audit comes first, so a rollback knows the old group whenever its offsets were copied.
	err = j.audit(ctx, j.db, actionImport, "consumer "+j.consumer, map[string]any{"topic": j.topics[0], "group": j.group, "offsets": old.next})
	if err != nil || own.members {
		return err
	}
	if old.name != own.name {
		j.report.notef("Start Millrace's consumer in group %q. Retention and reconciliation read the offsets of that group.", own.name)
	}
	return j.advance(ctx, old, own)
}

// runsInOwnGroup reports whether Millrace's consumer reads the topic in its own group. If that group has the old one's name, its
// members could also be the old consumer. Then only their balancer tells.
func runsInOwnGroup(old, own group) bool {
	hasMillraceBalancer := own.millrace
	isSeparateGroup := own.name != old.name
	return own.reading && (hasMillraceBalancer || isSeparateGroup)
}

// runsInOldGroup reports whether the old group's members are a router that has added Dedup. Kafka cannot tell that router from the old
// consumer, but the inbox can: it has rows that the import did not write. handled counts them. A rollback removes the imported rows,
// so after it the members count as the old consumer again.
func runsInOldGroup(old group, hasImportedRows bool, handled int64) bool {
	usesInbox := handled > 0
	return old.reading && usesInbox && hasImportedRows
}

// rollBackConsumer requires that the committed offsets agree with the inbox, because the old consumer reads only the offsets.
func (j *job) rollBackConsumer(ctx context.Context) error {
	old, own, err := j.groups(ctx, true)
	if err != nil {
		return err
	}
	// A router that has only added Dedup still commits in the old group.
	reached := maps.Clone(old.next)
	for n, next := range own.next {
		reached[n] = max(reached[n], next)
	}
	next, err := json.Marshal(reached)
	if err != nil {
		return err
	}
	var waiting, beyond, dead, handled int64
	err = postgres.QueryRow(ctx, j.db, j.onInbox(inboxStateSQL), j.consumer, j.topics[0], string(next)).Scan(&j.report.Pending, &waiting, &beyond, &dead, &handled)
	if err != nil {
		return err
	}
	hasImportedRows := j.report.Pending > 0
	switch {
	case len(own.next) == 0 && !hasImportedRows:
		return fmt.Errorf("%w: consumer %q has neither offsets nor imported rows on topic %s", command.ErrNotFound, j.consumer, j.topics[0])
	case runsInOwnGroup(old, own), runsInOldGroup(old, hasImportedRows, handled):
		j.report.problemf("Consumer %q is running. Stop it first.", j.consumer)
	case old.members && len(j.ahead(own, old)) > 0:
		j.report.problemf("Group %q has members, so Kafka refuses to move its offsets. Stop them first.", old.name)
	case beyond > 0:
		j.report.problemf(`The old consumer would repeat %d events beyond the committed offsets. Use "millrace outbox pause", run Millrace's consumer until it has no lag, and stop it.`, beyond)
	}
	if waiting > 0 {
		j.report.problemf("The old consumer would skip %d events that wait in the inbox. Run Millrace's consumer until they are finished.", waiting)
	}
	if dead > 0 {
		j.report.notef(`%d dead letters stay in the inbox and are not in your poison topic: see "millrace dlq list".`, dead)
	}
	if ok, err := j.proceed(); !ok {
		return err
	}
	if err := j.advance(ctx, own, old); err != nil {
		return err
	}
	return j.transaction().Run(ctx, j.db, func(tx *sql.Tx) (err error) {
		if err := tx.QueryRowContext(ctx, j.onInbox(unmarkTopicSQL), j.consumer, j.topics[0]).Scan(&j.report.Changed); err != nil {
			return err
		}
		if err := j.audit(ctx, tx, actionRollback, "consumer "+j.consumer, map[string]any{"topic": j.topics[0], "group": j.group, "offsets": reached}); err != nil {
			return err
		}
		j.report.notef("You can start the old consumer in group %q.", old.name)
		return nil
	})
}
