package poison

import (
	"context"
	_ "embed"
	"fmt"
	"slices"
	"strings"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/header"
)

//go:embed sql/newest.sql
var newestSQL string

const (
	// maxChecked is how many of a topic's newest messages are checked for a repair. Older ones count as open.
	maxChecked = 1000
	// maxNamed is how many of a topic's poisoned events are named.
	maxNamed = 10
)

//go:embed sql/unconsumed.sql
var unconsumedSQL string

// Topic is a topic of PostgreSQL's log that has events and no consumer. The log takes any topic, so its name may be misspelt.
type Topic struct {
	Topic    string `json:"topic"`
	Events   int64  `json:"events"`
	Poison   bool   `json:"poison,omitempty"`   // its newest events are poison messages
	Repaired int64  `json:"repaired,omitempty"` // those of Events that are poison messages, and no longer open

	Poisoned []string `json:"-"` // the ids of the newest events with an open message
	unsure   bool     // the role may not read refills
}

// String names the topic, and counts its events without the repaired ones.
func (t Topic) String() string {
	if t.Poison {
		return fmt.Sprintf("%s (poison messages: %d)", t.Topic, t.Events-t.Repaired)
	}
	return fmt.Sprintf("%s (events: %d)", t.Topic, t.Events)
}

// UnconsumedTopics returns each such Topic, sorted by name. It leaves out the topics whose poison messages are all repaired.
func UnconsumedTopics(ctx context.Context, db postgres.Querier, schema string) (topics []Topic, err error) {
	all, err := postgres.Collect(ctx, db, func(t *Topic) []any { return []any{&t.Topic, &t.Events, &t.Poison} },
		postgres.Statement(unconsumedSQL, schema), header.DeadLetterSuffix)
	if err != nil {
		return nil, err
	}
	for _, t := range all {
		if t.Poison {
			if err := t.findRepaired(ctx, db, schema); err != nil {
				return nil, fmt.Errorf("read the poison messages of %s: %w", t.Topic, err)
			}
		}
		if t.Repaired < t.Events {
			topics = append(topics, t)
		}
	}
	return topics, nil
}

func (t *Topic) findRepaired(ctx context.Context, db postgres.Querier, schema string) error {
	r, err := newReader(ctx, db, schema)
	if err != nil {
		return err
	}
	t.unsure = !r.seesRefills
	type message struct{ id, original string }
	messages, err := collect(ctx, r, func(m *message) []any { return []any{&m.id, &m.original} }, newestSQL, t.Topic, maxChecked)
	if err != nil || len(messages) == 0 {
		return err
	}
	var originals []string
	for _, m := range messages {
		originals = append(originals, m.original)
	}
	if err := r.read(ctx, originals); err != nil {
		return err
	}
	for _, m := range messages {
		e := r.events[m.original]
		isMessage := func(c Copy) bool { return c.ID == m.id && c.isPoison }
		switch {
		case !slices.ContainsFunc(e.copies, isMessage): // it has only inherited the header, so it stays counted
		case !slices.ContainsFunc(e.Open(), isMessage):
			t.Repaired++
		case len(t.Poisoned) < maxNamed && !slices.Contains(t.Poisoned, m.original):
			t.Poisoned = append(t.Poisoned, m.original)
		}
	}
	return nil
}

// Advice returns the sentences that follow a list of such topics.
func Advice(topics []Topic) string {
	var advice []string
	if slices.ContainsFunc(topics, func(t Topic) bool { return !t.Poison }) {
		advice = append(advice, "Check the spelling in writers and consumers. Retention keeps their events, unless you have once run "+
			`"millrace retention forget-topic TOPIC --override", as a topic with only listeners needs`)
	}
	if remedy := Remedy(topics); remedy != "" {
		advice = append(advice, "Poison messages are failed events. "+remedy)
	}
	return strings.Join(advice, ". ")
}

// Remedy says what to do about the poison messages. It returns "" if the topics have none.
func Remedy(topics []Topic) string {
	n := slices.IndexFunc(topics, func(t Topic) bool { return t.Poison })
	if n < 0 {
		return ""
	}
	t := topics[n]
	again := fmt.Sprintf(`Fix the cause, and handle an event again with "%s"`, RefillCommand("ID"))
	if len(t.Poisoned) > 0 {
		again = fmt.Sprintf(`Fix the cause, and handle the newest again with "%s"`, RefillCommand(t.Poisoned[0]))
	}
	remedy := again + `. The messages stay until a consumer reads them, or "millrace retention forget-topic" gives them up`
	if t.unsure {
		remedy += ". This role also counts the events that were handled again: use an operator's role"
	}
	return remedy
}
