package admin

import (
	"context"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/admin/internal/refill"
	"github.com/millrace-go/millrace/internal/consumer/columns"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/format/prose"
	"github.com/millrace-go/millrace/internal/reconciliation/successor"
)

const ifRenamed = "If it has handled the events under another name, or without Dedup, they take effect twice. " +
	"To release them without a refill, use: millrace retention forget CONSUMER --topic TOPIC"

const staleState = "A handler that stores the latest state then goes back to an older one, or restores what was deleted."

// weigh adds the warnings to the report.
func (p *refillPlan) weigh(ctx context.Context) error {
	err := p.ask(ctx, func(ctx context.Context) (err error) {
		p.traits, err = p.inbox.Traits(ctx)
		return err
	})
	if err == nil {
		err = p.checkNamed(ctx)
	}
	if err != nil || p.report.Found == 0 {
		return err
	}
	name, first := p.request.name(), p.traits.FirstFinished
	if !p.traits.Declared {
		p.warn("%s", roster.MayNotRead(name))
	}
	p.warnOfUnordered()
	switch {
	case p.request.Handled:
		return p.weighHandled(ctx)
	case p.request.New:
		p.warnOfOlderRecords()
	case first == nil:
		p.warn("Consumer %s has no finished inbox row of this topic. %s", name, ifRenamed)
	case !p.traits.Declared && p.oldest.Before(*first):
		p.warn("Some events were sent before the oldest finished inbox row of consumer %s. %s", name, ifRenamed)
	}
	if first == nil && !p.history.Purges.Any() {
		return nil
	}
	return p.warnOfOvertaken(ctx)
}

// warnOfOlderRecords warns a rebuild of a topic that is older than the outbox, as after a move from Watermill.
func (p *refillPlan) warnOfOlderRecords() {
	if len(p.request.Ranges) > 0 || p.report.DeletedBefore != nil { // both explain the missing offsets
		return
	}
	var older int64
	for _, offset := range p.firstOffsets {
		older += offset
	}
	if older > 0 {
		p.warn("Topic %s may have had %s before the events of this rebuild, for example from before a move to Millrace. "+
			"The consumer gets those after the newer events of their keys, or never. "+
			"If Kafka still has the whole history, start a consumer with an unused name instead, without a rebuild.",
			p.request.Topic, prose.Count(older, "record"))
	}
}

// noteOffsets keeps the lowest offset of each partition.
func (p *refillPlan) noteOffsets(events []refill.Event) {
	for _, e := range events {
		if e.Partition == nil || e.Offset == nil {
			continue
		}
		if first, known := p.firstOffsets[*e.Partition]; !known || *e.Offset < first {
			p.firstOffsets[*e.Partition] = *e.Offset
		}
	}
}

// warnOfOvertaken warns of events that would take effect after a later event of their key.
func (p *refillPlan) warnOfOvertaken(ctx context.Context) error {
	search := successor.Search{Topic: p.request.Topic, Order: p.order.Sending, Read: p.fromPrimary, Has: p.inbox.Handled}
	overtaken := 0
	for _, k := range p.keys {
		for _, e := range k.events {
			if k.key == nil || *k.key == columns.NoKey || e.Waiting {
				continue
			}
			is, err := search.Overtaken(ctx, successor.Event{Key: *k.key, Shard: e.Shard, Receipt: e.Receipt()})
			if err != nil {
				return fmt.Errorf("look for later events of the keys: %w", err)
			}
			if is {
				overtaken++
			}
		}
	}
	hidden := p.report.FromTopic+p.report.Archived > 0 || p.cleanedUntil != nil && p.oldest.Before(*p.cleanedUntil)
	if p.inbox.Ordered && p.keyless.lacking > 0 {
		p.warn("The consumer may already have handled later events without a key. %s", staleState)
	}
	switch {
	case overtaken > 0:
		p.warn("For at least %s, the consumer has already handled a later event of the same key. %s", prose.Count(overtaken, "event"), staleState)
	case hidden && p.report.Keys > 0:
		p.warn("The consumer may have handled later events of the same keys, which the outbox no longer has. %s", staleState)
	}
	return nil
}

// noteSent keeps the time at which the oldest event of the refill was sent.
func (p *refillPlan) noteSent(microseconds int64) {
	if sent := time.UnixMicro(microseconds); p.oldest.IsZero() || sent.Before(p.oldest) {
		p.oldest = sent
	}
}

func (p *refillPlan) warn(format string, args ...any) {
	p.report.Warnings = append(p.report.Warnings, fmt.Sprintf(format, args...))
}
