package adopt

import (
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/contents.sql
var contentsSQL string

// forwarderTable is the table of the forwarder's default topic.
const forwarderTable = "watermill_forwarder_topic"

// verdict says what --plain-tables does with a table. It skips all but the plain ones.
type verdict int

const (
	plainTable   verdict = iota
	otherTable           // belongs to a forwarder, to another outbox or to another service
	idleTable            // has no reader that would move to Millrace
	needsInclude         // may be plain, and the user can say so with --include
	needsTable           // may be plain, but only --table can import it
)

// choice is the verdict on one table.
type choice struct {
	source
	verdict verdict
	reason  string // why the table is skipped
}

func (c choice) plain() bool { return c.verdict == plainTable }

// contents is what a table shows of its use. The counts are those of contents.sql.
type contents struct {
	rows, envelopes, likeEnvelopes, poison, withMetadata int64
	hasReader                                            bool
}

// findPlainTables is chooseTables for a command that needs a table that is or may be plain.
func (j *job) findPlainTables(ctx context.Context) ([]choice, error) {
	c, err := readCatalog(ctx, j.db)
	if err != nil {
		return nil, err
	}
	all, err := j.chooseTables(ctx, c)
	if err != nil {
		return nil, err
	}
	var reasons strings.Builder
	for _, t := range all {
		if t.verdict != otherTable && t.verdict != idleTable {
			return all, nil
		}
		reasons.WriteString("\n" + skippedTable{t.quoted, t.reason}.String())
	}
	return nil, fmt.Errorf("%w: this database has no plain table of watermill-sql that a subscriber reads%s", command.ErrNotFound, &reasons)
}

func plainSources(all []choice) (tables []source) {
	for _, c := range all {
		if c.plain() {
			tables = append(tables, c.source)
		}
	}
	return tables
}

// chooseTables judges every table. The rules of a plain table have its topic.
func (j *job) chooseTables(ctx context.Context, c catalog) (all []choice, err error) {
	for _, topic := range j.include {
		if !slices.ContainsFunc(c.messages, func(s source) bool { return s.name == tablePrefix+topic }) {
			return nil, fmt.Errorf("%w: --include %s: watermill-sql has no table %s here", command.ErrNotFound, topic, tablePrefix+topic)
		}
	}
	var topics []string
	for _, s := range c.messages {
		imported, err := s.triggerRules()
		if err != nil {
			return nil, err
		}
		topic := cmp.Or(imported.PlainTopic, strings.TrimPrefix(s.name, tablePrefix))
		topics = append(topics, topic)
		if j.leavesOut(topic) { // before any read, because this role may have no privileges on the table
			all = append(all, choice{s, otherTable, notInOnly})
			continue
		}
		chosen, err := j.choose(ctx, c, s)
		if err != nil {
			return nil, fmt.Errorf("examine table %s: %w", s.quoted, err)
		}
		all = append(all, chosen)
	}
	for _, topic := range j.only {
		if !slices.Contains(topics, topic) {
			return nil, fmt.Errorf("%w: --only %s: watermill-sql has no table for that topic here", command.ErrNotFound, topic)
		}
	}
	return all, nil
}

// notInOnly is the report's reason for a table that --only leaves out.
const notInOnly = "--only does not name its topic"

func (f *flags) leavesOut(topic string) bool {
	return len(f.only) > 0 && !slices.Contains(f.only, topic)
}

func (j *job) choose(ctx context.Context, c catalog, s source) (choice, error) {
	if s.adopted() && s.home != j.config.Schema {
		return choice{s, otherTable, "it was imported with --schema " + s.home}, nil
	}
	s, err := j.complete(c, s, j.rulesFor(strings.TrimPrefix(s.name, tablePrefix)))
	switch {
	case errors.Is(err, errNoOffsets) && s.adopted():
		return choice{s, needsTable, "the offsets table of its import is missing"}, nil
	case errors.Is(err, errNoOffsets):
		s.rules.Offsets = ""
	case err != nil:
		return choice{}, err
	case s.adopted() && s.rules.PlainTopic == "":
		return choice{s, otherTable, "it was imported as a forwarder's table"}, nil
	case s.adopted():
		return choice{s, plainTable, ""}, nil
	}
	has, err := j.readContents(ctx, s)
	if err != nil {
		return choice{}, err
	}
	last, found, err := j.lastImport(ctx, s)
	if err != nil {
		return choice{}, err
	}
	wasPlain := found && last.Rules.PlainTopic == s.rules.PlainTopic
	v, reason := judge(c, s, has, wasPlain || slices.Contains(j.include, s.rules.PlainTopic))
	if found && !wasPlain && v != otherTable && v != needsTable {
		v, reason = needsTable, "its last import did not take the topic from its name"
	}
	return choice{s, v, reason}, nil
}

func (j *job) readContents(ctx context.Context, s source) (has contents, err error) {
	err = postgres.QueryRow(ctx, j.db, j.on(s, contentsSQL), s.rules.PlainTopic).
		Scan(&has.rows, &has.envelopes, &has.likeEnvelopes, &has.poison, &has.withMetadata)
	if err != nil || s.lacksOffsets() {
		return has, err
	}
	query := "select exists (select from {{offsets}})"
	if s.kind == kindQueue {
		query = "select exists (select from {{table}} where acked)"
	}
	err = postgres.QueryRow(ctx, j.db, j.on(s, query)).Scan(&has.hasReader)
	return has, err
}

// judge needs evidence to call a table plain. A forwarder's topic can have any name, and its envelopes would reach no consumer
// as plain messages. included means that the user has called the table plain, which never overrides an envelope or an unusable name.
func judge(c catalog, s source, has contents, included bool) (verdict, string) {
	switch {
	case s.name == forwarderTable, has.rows > 0 && has.envelopes == has.rows && has.poison == 0:
		return otherTable, "it belongs to a forwarder, so import it with --table"
	case s.name == requeueTable && (has.poison == has.rows || !included):
		return idleTable, "it belongs to a requeuer. " + strings.TrimSuffix(keepRequeuer, ".")
	case has.poison > 0 && !included && (has.poison == has.rows || s.kind == kindQueue && has.likeEnvelopes == 0):
		return idleTable, "it has poison messages. Keep its rows, and let any requeuer finish. If your own handler reads it, add its topic to --include"
	case has.likeEnvelopes > 0:
		return needsTable, "it has rows that look like envelopes of the forwarder"
	case s.lacksOffsets() && c.hasCustomOffsets():
		return needsTable, "it has no offsets table of the default name, so it may need --offsets-table"
	case s.lacksOffsets():
		return idleTable, "it has no offsets table, so nobody reads it"
	case s.kind == kindOffset && !has.hasReader && !included:
		return idleTable, "no group has read it. If it has a subscriber, add its topic to --include"
	case !s.visible:
		return needsTable, "it is outside the search path, so it may belong to another service"
	case len(s.name) >= maxNameLength:
		return needsTable, "PostgreSQL may have truncated the topic in its name"
	case !strings.HasPrefix(s.name, tablePrefix) || naming.ValidateTopic(s.rules.PlainTopic) != nil:
		return needsTable, "its name is not " + tablePrefix + " followed by a topic that Millrace allows"
	case included:
		return plainTable, ""
	case has.rows == 0:
		return needsInclude, "it is empty, so it could belong to a forwarder"
	case s.payloadType == "bytea" && has.withMetadata == 0:
		return needsInclude, "it has binary payloads without metadata, so it could belong to a forwarder with its own Marshaler"
	case !has.hasReader:
		return needsInclude, "no acknowledged row shows that it has a subscriber"
	}
	return plainTable, ""
}

func (s source) lacksOffsets() bool { return s.kind == kindOffset && s.rules.Offsets == "" }

// hasCustomOffsets reports whether an offsets table cannot be matched with a messages table by its name.
func (c catalog) hasCustomOffsets() bool {
	return slices.ContainsFunc(c.offsets, func(offsets source) bool {
		return !slices.ContainsFunc(c.messages, func(s source) bool { return s.defaultOffsets() == offsets.schema+"."+offsets.name })
	})
}

// noteSkipped names the skipped tables. It returns what the user must do about those that may be plain.
func (j *job) noteSkipped(all []choice) (remedies []string) {
	var topics []string
	for _, c := range all {
		if c.plain() {
			continue
		}
		j.report.skip(c.source, c.reason)
		switch c.verdict {
		case needsInclude:
			topics = append(topics, c.rules.PlainTopic)
		case needsTable:
			remedies = append(remedies, "Import table "+c.quoted+" with --table. If no forwarder reads it, add --plain-topic.")
		}
	}
	if len(topics) > 0 {
		remedies = append(remedies, "If your handlers read these topics, use "+j.selection(all, topics)+" --include "+strings.Join(union(j.include, topics), ",")+
			". Leave out the topics of other services. Leave out a forwarder's topic too, and import its table with --table and --topic.")
	}
	return remedies
}
