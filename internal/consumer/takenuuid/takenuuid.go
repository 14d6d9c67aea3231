// Package takenuuid marks a message whose UUID serves as its event's id. A middleware sets the mark in the message's context.
// The consumer reads it there when it turns the message into an event.
package takenuuid

import (
	"context"
	"sync/atomic"
)

// Mark is shared by all deliveries of a message. It is safe for concurrent use, and its methods accept nil.
type Mark struct {
	uuid        string
	perTopic    bool
	replacement atomic.Pointer[string]
}

type key struct{}

// With returns the context for a message whose id is uuid. perTopic means that this id is unique only within the message's topic.
func With(ctx context.Context, uuid string, perTopic bool) context.Context {
	return context.WithValue(ctx, key{}, &Mark{uuid: uuid, perTopic: perTopic})
}

// In returns the mark of With, or nil.
func In(ctx context.Context) *Mark {
	m, _ := ctx.Value(key{}).(*Mark)
	return m
}

// PerTopicID returns the id that is unique only within its topic, or "".
func (m *Mark) PerTopicID() string {
	if m == nil || !m.perTopic {
		return ""
	}
	return m.uuid
}

// Replace notes the id that the event gets instead, because a message of another topic has its UUID.
func (m *Mark) Replace(id string) {
	if m != nil {
		m.replacement.Store(&id)
	}
}

// Replacement returns the id of Replace, or "". The result is also "" for another message that has inherited the context.
func (m *Mark) Replacement(uuid string) string {
	if m != nil && m.uuid == uuid {
		if id := m.replacement.Load(); id != nil {
			return *id
		}
	}
	return ""
}
