package progress

import (
	_ "embed"
	"slices"
)

// HeartbeatsSQL returns rows for Heartbeats.Fields.
//
//go:embed sql/heartbeats.sql
var HeartbeatsSQL string

// Heartbeats counts the processes of a consumer and topic by their heartbeats in the database.
type Heartbeats struct {
	consumer, topic string
	heard, silent   int
}

// Fields returns the targets for a row of HeartbeatsSQL.
func (h *Heartbeats) Fields() []any { return []any{&h.consumer, &h.topic, &h.heard, &h.silent} }

// Dead reports whether a process has fallen silent and is still in its group. Kafka shows such a member like any other.
func (m Members) Dead(group, topic string, heartbeats []Heartbeats) bool {
	if m.Rebalancing(group) {
		return false // the members' topics are unknown
	}
	return slices.ContainsFunc(heartbeats, func(h Heartbeats) bool {
		return h.consumer == group && h.topic == topic && h.silent > 0 && m.Groups[group].Readers(topic) > h.heard
	})
}

// Rebalancing reports whether a group waits for its members. That takes a few seconds, unless one of them is dead or slow.
func (m Members) Rebalancing(group string) bool {
	return slices.Contains([]string{"PreparingRebalance", "CompletingRebalance"}, m.Groups[group].State)
}
