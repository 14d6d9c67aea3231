package pgbroker

import (
	"context"
	"strconv"
	"strings"

	"github.com/millrace-go/millrace/internal/process/nudge"
	"github.com/millrace-go/millrace/outbox/internal/wakeup"
)

func (b *Broker) channel() string { return wakeup.Channel("outbox_log_", b.config.Schema) }

// notified takes the payload of append.sql. Any session may notify, so other payloads are ignored.
func (b *Broker) notified(payload string) {
	topic, number, _ := strings.Cut(payload, " ")
	if end, err := strconv.ParseInt(number, 10, 64); err == nil {
		b.announce(topic, end)
	}
}

// announce tells this process's readers of a topic where its log ends.
func (b *Broker) announce(topic string, end int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for s := range b.subscriptions {
		if r := s.reader.Load(); r != nil && s.topic == topic {
			r.noteEnd(end)
		}
	}
}

// muteDuring turns notifications off until sole ends. They would all come from this process's relay, and each would wake a backend.
func (b *Broker) muteDuring(sole context.Context) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if sole == nil || sole == b.sole {
		return
	}
	b.sole = sole
	b.applyMute()
	context.AfterFunc(sole, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.applyMute()
	})
}

// applyMute mutes the listener while this process's relay has every shard. The caller holds mu.
func (b *Broker) applyMute() {
	if b.listener != nil {
		b.listener.Mute(b.sole != nil && b.sole.Err() == nil)
	}
}

// listening makes each reader ask for its topic's end, because it may have missed notifications.
func (b *Broker) listening() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for s := range b.subscriptions {
		if r := s.reader.Load(); r != nil {
			nudge.Send(r.poll)
		}
	}
}
