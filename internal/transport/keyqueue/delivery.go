package keyqueue

// This file has the work of one worker. Each key has a queue of records. A worker takes a ready queue, delivers its first record as a
// message, and waits for the answer: an ack or a nack. Only then can the key's next record be delivered.
//
// There is one exception. To store several events of a key with one SQL statement, the consumer needs the next message before it
// answers the current one. So it can let the current message "step aside", through transport.KeyPosition. The record then moves from
// queue.records to queue.aside, and the worker is free. The record still counts as unhandled until its ack, so its offset is not
// committed. From then on, the consumer must keep the key's order itself.

import (
	"context"
	"slices"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/transport"
)

// outcome is how a delivery has ended: with an ack (handled), with a nack (refused), or without an answer (undelivered).
type outcome int

const (
	handled outcome = iota
	refused
	undelivered
)

// work is the loop of one worker: it takes the next ready queue, and delivers its first record. shared is a common limit for these
// workers and for the workers that retry events from the inbox. shared may be nil.
func (w *Workers) work(shared *transport.Workers, stopped <-chan struct{}) {
	for {
		q, ok := w.ready.pop()
		if !ok || !shared.Take(stopped) {
			return
		}
		q.partition.taken()
		if q.partition.begin() {
			w.deliver(q.partition, q)
		}
		shared.Give()
	}
}

// deliver gives a queue's first record to a handler. It returns when the message has its outcome, or has stepped aside.
func (w *Workers) deliver(p *Partition, q *queue) {
	head, before := q.head()
	msg, d := p.source.Decode(p.ctx, head.record)
	if wait, asked := transport.DecodeLater(d.Undecodable); !asked {
		w.forgetWait(q)
	} else if !w.noteWait(p, q, msg, d) {
		w.undecoded.Failed(w.config.Logger, transport.DecodingWaits, d.Undecodable, watermill.LogFields{"partition": d.Partition, "offset": d.Offset})
		q.wait = wait // needs no lock: only proceed reads it, and not while a worker has the queue
		p.end(q, refused)
		return
	}
	ctx, cancel := context.WithCancel(msg.Context())
	steps := make(chan transport.Aside, 1)
	msg.SetContext(&transport.KeyPosition{Context: ctx, Message: msg, Fetched: head.fetched, Before: before, StepAside: steps, Spare: w.spare, Queue: q})
	verdict, aside := undelivered, transport.Aside(nil)
	select {
	case w.config.Output <- msg:
		verdict, aside = p.await(msg, steps)
	case <-p.stopping:
	case <-p.ending:
	}
	if aside == nil {
		cancel()
		p.end(q, verdict)
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stepAside(q, aside, msg, cancel)
	p.proceed(q)
}

// noteWait shows operators a record whose Unmarshaler has asked to wait, and reports whether they have set it aside.
func (w *Workers) noteWait(p *Partition, q *queue, raw *message.Message, d event.Delivery) (setAside bool) {
	if w.config.Undecoded == nil {
		return false
	}
	q.undecodedID = raw.Metadata[event.IDKey]
	return w.config.Undecoded.Waits(p.gone, raw, d)
}

// forgetWait undoes noteWait.
func (w *Workers) forgetWait(q *queue) {
	if q.undecodedID != "" {
		w.config.Undecoded.Forget(q.undecodedID)
		q.undecodedID = ""
	}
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

// stepAside moves a queue's first record to q.aside, and starts a goroutine that waits for the message's answer. The caller holds the
// mutex.
func (p *Partition) stepAside(q *queue, aside transport.Aside, msg *message.Message, answered func()) {
	r := q.records[0]
	q.records, q.aside = q.records[1:], append(q.aside, r)
	q.unanswered++
	p.asideBytes += r.size
	p.checkSupply()
	q.last, p.lastAside = aside, aside
	p.hurry()
	p.workers.aside.Go(func() {
		verdict, _ := p.await(msg, nil)
		answered()
		p.endAside(q, r, verdict)
	})
}

// hurry ends the wait of the messages that have stepped aside, if the partition is full or stopped. These messages wait for further
// records to share their statement, but a full or stopped partition gets no further records. So hurry tells the consumer to store the
// messages at once. The caller holds the mutex.
func (p *Partition) hurry() {
	if p.lastAside != nil && (p.full || p.stopped) {
		p.lastAside.Hurry()
		p.lastAside = nil
	}
}

// endAside records the outcome for a record that has stepped aside.
func (p *Partition) endAside(q *queue, r *pending, verdict outcome) {
	p.mu.Lock()
	defer p.mu.Unlock()
	defer p.deactivate()
	if p.dropped {
		return
	}
	p.asideBytes -= r.size
	if verdict == handled {
		p.finish(r)
		p.progress(1)
	} else {
		q.refused, r.alone = true, true
	}
	for len(q.aside) > 0 && q.aside[0].handled() {
		q.aside = q.aside[1:]
	}
	q.unanswered--
	if q.resting {
		p.proceed(q)
	}
}

// rejoin puts the records that stepped aside and were nacked back at the front of the queue, to be delivered again. Call it only when
// all messages that have stepped aside are answered.
func (q *queue) rejoin() {
	if refused := slices.DeleteFunc(q.aside, (*pending).handled); len(refused) > 0 {
		q.records = append(refused, q.records...)
	}
	q.aside, q.last = nil, nil
}

func (r *pending) handled() bool { return r.record == nil }
