package publish

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/lib/pq"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/usertext"
	"github.com/millrace-go/millrace/outbox"
)

var (
	//go:embed sql/stored.sql
	storedSQL string
	//go:embed sql/other_case.sql
	otherCaseSQL string
	//go:embed sql/one_case.sql
	oneCaseSQL string
)

// write writes the events that the outbox does not have yet.
func (r *run) write(ctx context.Context, tx *sql.Tx, b *batch, part []*fileEvent) error {
	part, err := r.withoutUnnamed(ctx, tx, b, part)
	if err != nil || len(part) == 0 {
		return err
	}
	messages := make([]*message.Message, len(part))
	fresh := make(map[string]*fileEvent, len(part))
	for i, e := range part {
		e.msg.SetContext(ctx)
		messages[i], fresh[e.msg.UUID] = e.msg, e
	}
	conflicts, err := r.publisher.PublishNew(r.Topic, messages...)
	if errors.Is(err, event.ErrInvalid) && r.refuseInvalid(b, part) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := r.judge(ctx, tx, b, conflicts, fresh); err != nil {
		return err
	}
	for _, c := range conflicts {
		delete(fresh, c.EventID)
	}
	written := slices.DeleteFunc(part, func(e *fileEvent) bool { return fresh[e.msg.UUID] == nil })
	for some := range slices.Chunk(written, maxCompared) {
		if err := r.warnOfNames(ctx, tx, some); err != nil {
			return err
		}
	}
	return nil
}

// maxCompared is the number of events whose names one statement compares. With many more, the plan's cost passes jit_above_cost,
// and PostgreSQL compiles the statement each time.
const maxCompared = 250

// refuseInvalid finds the events that the outbox refuses, and reports whether there are any.
func (r *run) refuseInvalid(b *batch, part []*fileEvent) bool {
	checks := outbox.SchemaAdapter{MaxRecordBytes: r.MaxRecordBytes}
	for _, e := range part {
		if _, err := checks.InsertQuery(r.Topic, message.Messages{e.msg}); errors.Is(err, outboxdb.ErrSizeLimit) {
			b.refuse(e, "%s, which is kafka.max_message_bytes", err)
		} else if errors.Is(err, event.ErrInvalid) {
			b.refuse(e, "%s", err)
		}
	}
	return len(b.refused) > 0
}

// judge counts each conflict as a duplicate, or refuses its line.
func (r *run) judge(ctx context.Context, tx *sql.Tx, b *batch, conflicts []outbox.Conflict, events map[string]*fileEvent) error {
	var ids []string
	for _, c := range conflicts {
		b.duplicates++ // this count is not used if a line is refused
		switch e := events[c.EventID]; {
		case c.StoredID != c.EventID:
			b.refuse(e, "aggregate_version: event %s of the same type, topic and aggregate has it already: "+
				"remove the line, or use another version than %s", c.StoredID, e.msg.Metadata[event.AggregateVersionKey])
		case !e.derived: // a derived id proves that the content is the same
			ids = append(ids, c.EventID)
		}
	}
	if len(ids) == 0 {
		return nil
	}
	return postgres.Each(ctx, tx, postgres.Statement(storedSQL, r.Schema), []any{pq.Array(ids)}, func(scan postgres.Scan) error {
		var id, topic, kind string
		var payload []byte
		if err := scan(&id, &topic, &payload, &kind); err != nil {
			return err
		}
		switch e := events[id]; {
		case topic != r.Topic:
			b.refuse(e, "event_id: topic %s has it already: %s", topic, ownID(e))
		case !samePayload(payload, e.msg.Payload):
			b.refuse(e, "event_id: the outbox has it already, with another payload: %s", ownID(e))
		case kind != typeAndAggregate(e.msg.Metadata):
			b.refuse(e, "event_id: the outbox has it already, with another type, aggregate or version: %s", ownID(e))
		}
		return nil
	})
}

func ownID(e *fileEvent) string {
	return "remove the line, or use another id than " + usertext.Quote(e.msg.UUID)
}

// typeAndAggregate has the format of the last column of stored.sql.
func typeAndAggregate(m message.Metadata) string {
	eventType := cmp.Or(m[event.TypeKey], m["name"]) // the outbox also takes the name that Watermill's cqrs gives an event
	if m[event.AggregateTypeKey] == "" {
		return eventType
	}
	return strings.Join([]string{eventType, m[event.AggregateTypeKey], m[event.AggregateIDKey], m[event.AggregateVersionKey]}, " ")
}

// Finding every mix of cases costs index probes for each letter. After this many names, only all-lower and all-upper case are tried.
const thoroughNames = 1000

var nameKeys = []string{event.IDKey, event.TypeKey, event.AggregateTypeKey, event.AggregateIDKey, event.PartitionKeyKey, event.TenantKey}

// warnOfNames warns of names that look like other names. It runs after the insert, so it finds pairs within the file too.
func (r *run) warnOfNames(ctx context.Context, tx *sql.Tx, written []*fileEvent) error {
	var lines []int
	var types, names []string
	asked := map[[2]string]bool{}
	ask := func(e *fileEvent, aggregateType, name string) {
		if pair := [2]string{aggregateType, name}; !asked[pair] && strings.ToLower(name) != strings.ToUpper(name) {
			asked[pair] = true
			lines, types, names = append(lines, e.line), append(types, aggregateType), append(names, name)
		}
	}
	for _, e := range written {
		m := e.msg.Metadata
		for _, key := range nameKeys {
			if trimmed := strings.TrimFunc(m[key], invisible); trimmed != m[key] {
				r.warn(e.line, key, m[key], "has outer spaces, so it differs from "+usertext.Quote(trimmed))
			}
		}
		if !e.derived {
			ask(e, "", e.msg.UUID)
		}
		ask(e, m[event.AggregateTypeKey], m[event.AggregateIDKey])
	}
	if len(names) == 0 {
		return nil
	}
	query, args := otherCaseSQL, []any{pq.Array(types), pq.Array(names)}
	if r.compared >= thoroughNames {
		query = oneCaseSQL
	}
	r.compared += len(names)
	return postgres.Each(ctx, tx, postgres.Statement(query, r.Schema), args, func(scan postgres.Scan) error {
		var i int
		var stored string
		if err := scan(&i, &stored); err != nil {
			return err
		}
		key := event.AggregateIDKey
		if types[i] == "" {
			key = event.IDKey
		}
		r.warn(lines[i], key, names[i], fmt.Sprintf("differs from the stored %s only in case", usertext.Quote(stored)))
		return nil
	})
}

func invisible(r rune) bool { return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) }

func (r *run) warn(line int, key, name, finding string) {
	if r.warnings++; r.warnings <= MaxSaid {
		r.Say("warning: line %d: %s %s %s. Names compare byte for byte: use one spelling.", line, key, usertext.Quote(name), finding)
	}
}
