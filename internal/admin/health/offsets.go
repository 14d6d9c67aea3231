package health

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"

	"github.com/lib/pq"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/millrace-go/millrace/internal/admin/grouplag"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/prose"
	"github.com/millrace-go/millrace/internal/offsets"
	"github.com/millrace-go/millrace/internal/offsets/tables"
	"github.com/millrace-go/millrace/internal/offsets/uncompared"
	"github.com/millrace-go/millrace/internal/status/progress"
)

func (e *examination) committedOffsets(ctx context.Context) Result {
	_, known, err := tables.Look(ctx, e.DB, e.config.Schema)
	if err != nil {
		return e.skip(ctx, err)
	}
	if len(known) == 0 {
		return ok("the database knows no consumer yet")
	}
	var consumers []string
	for topic := range known {
		consumers = append(consumers, topic.Consumer)
	}
	groups := e.take(grouplag.Existing(ctx, e.Kafka, consumers))
	found := e.take(Disagreements(ctx, e.DB, e.config.Schema, groups, nil))
	check := ok("no signed commit is ahead of this database or comes from another")
	if len(found) > 0 {
		check = warning(`%s. Such partitions: %d, see "millrace lag"`, found[0], len(found))
	}
	if err := e.addUncompared(ctx, &check); err != nil {
		check.Detail += "; consumers without stored offsets are not checked: " + e.reason(ctx, err)
		if check.Status == OK && postgres.State(err) != postgres.InsufficientPrivilege { // a consumer's role can check only the signatures
			check.Status = Skipped
		}
	}
	return check
}

// awaitedSQL lists this database's consumers and their topics, as two arrays.
const awaitedSQL = `select array_agg(consumer), array_agg(topic) from {{schema}}.inbox_consumer where awaited and witness is null`

// addUncompared names the consumers that store no offsets, and warns of the events that their groups have passed.
func (e *examination) addUncompared(ctx context.Context, check *Result) error {
	var consumers, topics pq.StringArray
	if err := postgres.QueryRow(ctx, e.DB, e.sql(awaitedSQL)).Scan(&consumers, &topics); err != nil {
		return err
	}
	found, err := uncompared.Search{DB: e.DB, Schema: e.config.Schema, Kafka: e.Kafka}.Among(ctx, consumers, topics)
	var passed []string
	for _, c := range found {
		err = cmp.Or(err, c.Err)
		if len(c.EventIDs) > 0 {
			passed = append(passed, fmt.Sprintf("%s has %s of %s behind its group's commit", c.Name, prose.Count(*c.Passed, "awaited event"), c.Topic))
		}
	}
	switch {
	case passed != nil:
		text := fmt.Sprintf("not compared, because no offsets are stored: %s. %s", strings.Join(passed, "; "), uncompared.Advice)
		if check.Status == Warning {
			text = check.Detail + "; " + text
		}
		*check = warning("%s", text)
	case found != nil:
		check.Detail += fmt.Sprintf("; not compared, because no offsets are stored: %d, such as %s on %s", len(found), found[0].Name, found[0].Topic)
	}
	return err
}

func (e *examination) topicIDs(ctx context.Context) Result {
	listed := e.take(e.admin.ListTopics(ctx))
	for _, topic := range listed {
		if topic.Err == nil && topic.ID == (kadm.TopicID{}) {
			return warning("the broker gives topics no ids, so a recreated topic looks like its predecessor, and consumers " +
				"can skip or repeat events. Never reuse a topic's name, and keep inbox rows longer than topics keep records")
		}
	}
	return ok("no topic lacks the id that tells it from a deleted topic of its name")
}

// Signed reports whether a commit of the groups names a database.
func Signed(groups []grouplag.Group) bool {
	return slices.ContainsFunc(groups, func(g grouplag.Group) bool {
		return slices.ContainsFunc(g.Partitions, func(p progress.Partition) bool { return offsets.ParseCommit(p.Committed, p.Metadata).Database != "" })
	})
}

// Disagreements returns a sentence for each commit that is ahead of the database or comes from another one. Read the groups first,
// because a consumer stores before it commits. Other services' groups are another database's by right, so they count only if named.
func Disagreements(ctx context.Context, db *sql.DB, schema string, groups []grouplag.Group, named []string) (found []string, err error) {
	database, known, err := tables.Look(ctx, db, schema)
	if err != nil {
		return nil, err
	}
	for _, g := range groups {
		for _, p := range g.Partitions {
			rows, ours := known[offsets.Topic{Consumer: g.Group, Name: p.Topic}]
			state, commit := offsets.State{Database: database, Rows: rows}, offsets.ParseCommit(p.Committed, p.Metadata)
			place := fmt.Sprintf("group %s has committed offset %d of %s, partition %d", g.Group, p.Committed, p.Topic, p.Partition)
			if commit.Database != "" && !commit.Signed() {
				place += fmt.Sprintf(", which a mirror or a tool has made of offset %d", commit.Made)
			}
			switch {
			case state.Restored(p.Partition, commit):
				found = append(found, fmt.Sprintf("%s, but the database has reached only %d: it was restored, and the consumer reads again from there",
					place, state.Reached(p.Partition, commit)))
			case state.Foreign(commit) && (ours || slices.Contains(named, g.Group)):
				found = append(found, place+", for another database: give each database its own group. "+
					"If this database was dropped and created again, a consumer that refuses to read logs the command that resets the group")
			}
		}
	}
	return found, nil
}
