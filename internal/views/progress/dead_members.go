package progress

import (
	_ "embed"
	"slices"
)

// SignsSQL returns rows for Signs.Fields.
//
//go:embed sql/signs.sql
var SignsSQL string

// Signs counts the processes of a consumer and topic by their heartbeats in the database.
type Signs struct {
	consumer, topic string
	heard, silent   int
}

// Fields returns the targets for a row of SignsSQL.
func (s *Signs) Fields() []any { return []any{&s.consumer, &s.topic, &s.heard, &s.silent} }

// Dead reports whether a process has fallen silent and is still in its group. Kafka shows such a member like any other.
func (m Members) Dead(group, topic string, signs []Signs) bool {
	if m.Rebalancing(group) {
		return false // the members' topics are unknown
	}
	return slices.ContainsFunc(signs, func(s Signs) bool {
		return s.consumer == group && s.topic == topic && s.silent > 0 && members(m.groups[group], topic) > s.heard
	})
}

// Rebalancing reports whether a group waits for its members. That takes a few seconds, unless one of them is dead or slow.
func (m Members) Rebalancing(group string) bool {
	return slices.Contains([]string{"PreparingRebalance", "CompletingRebalance"}, m.groups[group].State)
}
