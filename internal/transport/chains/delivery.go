package chains

// Workers deliver the first record of each ready chain, and wait for its answer.
//
// A message can also step aside (transport.KeyPosition). Its record then moves from its chain's records to the chain's aside, and
// the chain continues. The record stays unhandled, so no commit passes it. The consumer keeps the order from then on.

import (
	"context"
	"slices"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/transport"
)

type outcome int

const (
	handled outcome = iota
	refused
	undelivered
)

// work delivers the next message of whichever chain is ready, one at a time.
func (w *Workers) work(stopped <-chan struct{}) {
	for {
		c, ok := w.ready.pop()
		if !ok || !w.config.Shared.Take(stopped) {
			return
		}
		c.partition.dequeued()
		if c.partition.begin() {
			w.deliver(c.partition, c)
		}
		w.config.Shared.Give()
	}
}

// deliver gives a chain's first record to a handler. It returns when the message has its outcome, or has stepped aside.
func (w *Workers) deliver(p *Partition, c *chain) {
	head, before := c.head()
	msg, _ := p.source.Decode(p.ctx, head.record)
	ctx, cancel := context.WithCancel(msg.Context())
	steps := make(chan transport.Aside, 1)
	msg.SetContext(&transport.KeyPosition{Context: ctx, Message: msg, Fetched: head.fetched, Before: before, StepAside: steps, Spare: w.spare, Queue: c})
	verdict, aside := undelivered, transport.Aside(nil)
	select {
	case w.config.Output <- msg:
		verdict, aside = p.await(msg, steps)
	case <-p.stopping:
	case <-p.ending:
	}
	if aside == nil {
		cancel()
		p.end(c, verdict)
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stepAside(c, aside, msg, cancel)
	p.proceed(c)
}

// await waits for the ack or nack, for a step aside, or until the partition is dropped.
func (p *Partition) await(msg *message.Message, steps <-chan transport.Aside) (outcome, transport.Aside) {
	select {
	case <-msg.Acked():
		return handled, nil
	case <-msg.Nacked():
		return refused, nil
	case aside := <-steps:
		return undelivered, aside
	case <-p.gone:
		return undelivered, nil
	}
}

// stepAside moves a chain's first record aside. Its message stays active until it is answered. The caller holds the mutex.
func (p *Partition) stepAside(c *chain, aside transport.Aside, msg *message.Message, answered func()) {
	r := c.records[0]
	c.records, c.aside = c.records[1:], append(c.aside, r)
	c.unanswered++
	c.last, p.lastAside = aside, aside
	p.hurry()
	p.workers.aside.Go(func() {
		verdict, _ := p.await(msg, nil)
		answered()
		p.endAside(c, r, verdict)
	})
}

// hurry ends the wait of the messages that have stepped aside, if no further record can join them. The caller holds the mutex.
func (p *Partition) hurry() {
	if p.lastAside != nil && (p.full || p.stopped) {
		p.lastAside.Hurry()
		p.lastAside = nil
	}
}

// endAside records the outcome for a record that has stepped aside.
func (p *Partition) endAside(c *chain, r *pending, verdict outcome) {
	p.mu.Lock()
	defer p.mu.Unlock()
	defer p.deactivate()
	if p.dropped {
		return
	}
	if verdict == handled {
		p.finish(r)
		p.progress(1)
	} else {
		c.refused, r.alone = true, true
	}
	for len(c.aside) > 0 && c.aside[0].handled() {
		c.aside = c.aside[1:]
	}
	if c.unanswered--; c.resting {
		p.proceed(c)
	}
}

// rejoin puts the refused records back in front of the chain. All messages that have stepped aside must have their answers.
func (c *chain) rejoin() {
	if refused := slices.DeleteFunc(c.aside, (*pending).handled); len(refused) > 0 {
		c.records = append(refused, c.records...)
	}
	c.aside, c.last = nil, nil
}

func (r *pending) handled() bool { return r.record == nil }
