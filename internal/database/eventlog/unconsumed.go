package eventlog

import (
	"context"
	_ "embed"
	"fmt"
	"slices"
	"strings"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/header"
)

//go:embed sql/unconsumed.sql
var unconsumedSQL string

// Unconsumed is a topic that has events and no consumer. The log takes any topic, so its name may be misspelt.
type Unconsumed struct {
	Topic  string `json:"topic"`
	Events int64  `json:"events"`
	Poison bool   `json:"poison,omitempty"` // its newest events are poison messages
}

func (u Unconsumed) String() string {
	if u.Poison {
		return fmt.Sprintf("%s (poison messages: %d)", u.Topic, u.Events)
	}
	return fmt.Sprintf("%s (events: %d)", u.Topic, u.Events)
}

// UnconsumedAdvice returns the sentences that follow a list of such topics.
func UnconsumedAdvice(topics []Unconsumed) string {
	var advice []string
	if slices.ContainsFunc(topics, func(u Unconsumed) bool { return !u.Poison }) {
		advice = append(advice, "Retention deletes their events. Unless only listeners read them, check the spelling in writers and consumers")
	}
	if slices.ContainsFunc(topics, func(u Unconsumed) bool { return u.Poison }) {
		advice = append(advice, `Poison messages are failed events. They stay until a consumer reads them, or "millrace retention forget-topic" gives them up`)
	}
	return strings.Join(advice, ". ")
}

// UnconsumedTopics returns them sorted by name.
func UnconsumedTopics(ctx context.Context, db postgres.Querier, schema string) ([]Unconsumed, error) {
	return postgres.Collect(ctx, db, func(u *Unconsumed) []any { return []any{&u.Topic, &u.Events, &u.Poison} },
		postgres.Statement(unconsumedSQL, schema), header.DeadLetterSuffix)
}
