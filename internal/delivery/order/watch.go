package order

// Middleware inside the transaction can turn a failure into a success, which would commit the failed handler's writes. This file finds
// that while the handler runs: the message gets a probe as its context, which reads the call stack of everyone who uses it. That is slow,
// so only a handler's first calls are watched, unless they show such middleware. unseen.go handles what the probe cannot see.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/delivery/handlerrun"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/process/callers"
)

const (
	// The watch ends with the first call that uses the transaction and shows no misplaced middleware. After idleCalls without such a
	// call, a probe sleeps until it is asked for the transaction. PoisonQueue shows in the metadata, also after the watch has ended.
	idleCalls = 100
	// maxUnapplied bounds the memory for failed events. Beyond it, every event counts as one that may have failed.
	maxUnapplied = 10_000

	reasonKey = "reason_poisoned"
)

// ErrPoisoned means that a PoisonQueue inside the transaction has published the event. Roll back, then acknowledge.
var ErrPoisoned = event.Permanent(errors.New("the event is in the poison topic"))

// Watch calls what is inside Dedup, and turns a false success into an error. It is safe for concurrent use.
type Watch struct {
	inner     message.HandlerFunc
	outermost Kind         // inner itself, if that is hiding middleware
	calls     atomic.Int32 // the watched calls, up to idleCalls
	ended     atomic.Bool
	found     atomic.Bool           // some middleware is misplaced, so each call is watched
	refusal   atomic.Pointer[error] // for all further calls, which would only repeat the handler's outside effects

	logger   watermill.LoggerAdapter
	reported atomic.Uint32 // a set of kinds

	mu        sync.Mutex
	unapplied map[string]bool // ids of events that passed a Deduplicator and have not committed
	overflow  bool
}

// NewWatch returns the watch for one handler.
func NewWatch(inner message.HandlerFunc, logger watermill.LoggerAdapter) *Watch {
	return &Watch{inner: inner, outermost: Of(inner) & hiding, logger: logger, unapplied: map[string]bool{}}
}

// LookAround logs and returns a Deduplicator among the callers. Without one, it returns 0.
func (w *Watch) LookAround(ctx context.Context, consumer string) Kind {
	found := ofFrames(around(ctx)) & Deduplicator
	w.Report(found, consumer)
	return found
}

// Report logs each misplaced kind once.
func (w *Watch) Report(kinds Kind, consumer string) {
	if kinds == 0 {
		return
	}
	kinds &^= Kind(w.reported.Or(uint32(kinds)) & math.MaxUint16)
	for kind := range remedies {
		if kinds&kind != 0 {
			w.logger.Error(kind.harm(), kind.Misplaced(), watermill.LogFields{"consumer": consumer})
		}
	}
}

// Called is the result of a handler with its middleware.
type Called struct {
	Produced []*message.Message
	// Poisoned means that the handler has failed, and that the transaction holds a PoisonQueue's message and nothing else. It may commit.
	Poisoned bool
}

// Call calls the handler with its middleware. The context of msg carries the transaction.
func (w *Watch) Call(msg *message.Message, e inbox.Event) (called Called, err error) {
	if refusal := w.refusal.Load(); refusal != nil {
		return Called{}, *refusal
	}
	ended := w.ended.Load()
	isEarlyCall := !ended && w.calls.Load() < idleCalls
	// On a message that arrives with a poison reason, only a probe that is awake can see a PoisonQueue act.
	if hasPoisonReason(msg) || w.found.Load() || isEarlyCall {
		return w.watched(msg, e, &probe{})
	}
	if ended {
		called.Produced, err = w.inner(msg)
	} else {
		called, err = w.watched(msg, e, &probe{sleeps: true})
	}
	if poisonedInThisCall := hasPoisonReason(msg); poisonedInThisCall && err == nil {
		w.found.Store(true) // the next delivery shows what happens
		return Called{}, redeliveryError(PoisonQueue)
	}
	return called, err
}

func hasPoisonReason(msg *message.Message) bool {
	_, has := msg.Metadata[reasonKey]
	return has
}

// Applied tells the watch that the event's transaction has committed.
func (w *Watch) Applied(e inbox.Event) {
	if w.found.Load() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.unapplied, e.ID)
	}
}

func (w *Watch) watched(msg *message.Message, e inbox.Event, p *probe) (called Called, err error) {
	p.Context, p.kinds, p.unseen = msg.Context(), w.outermost, w.outermost
	msg.SetContext(p)
	defer func() { // a handler that panics has passed the Deduplicator too
		p.mu.Lock()
		defer p.mu.Unlock()
		w.Report(p.kinds, e.Consumer)
		w.planNextCalls(p, err)
		err = w.judge(p, e, len(called.Produced) > 0, err)
		called.Poisoned = err == nil && p.poisonInTx
	}()
	called.Produced, err = w.inner(msg)
	return called, err
}

// planNextCalls decides from one watched call and its error how Call watches the next ones. The caller holds p.mu.
func (w *Watch) planNextCalls(p *probe, err error) {
	const neverSeenActing = Throttle | hiding // the probe never sees these change a result
	mustWatchEachCall := p.kinds&^neverSeenActing != 0
	isProvenSafe := p.hadTx && err == nil && p.unseen == 0
	switch {
	case mustWatchEachCall:
		w.found.Store(true)
	case isProvenSafe:
		w.ended.Store(true)
	case w.calls.Load() < idleCalls:
		w.calls.Add(1)
	}
}

// judge returns the error of a watched call: err, or else why its success must not commit. A refusal also holds for all further calls.
// The caller holds p.mu.
func (w *Watch) judge(p *probe, e inbox.Event, hasProduced bool, err error) error {
	repeated := p.kinds&Deduplicator != 0 && w.remember(e)
	if err == nil {
		err = p.verdict(e, repeated && !hasProduced)
	}
	if refusal := p.refusal(hasProduced); refusal != nil && !handlerrun.From(p.Context).IsCall() {
		w.refusal.Store(&refusal)
		return cmp.Or(err, refusal)
	}
	return err
}

// remember reports whether the event may have passed the Deduplicator before.
func (w *Watch) remember(e inbox.Event) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	repeated := w.unapplied[e.ID] || w.overflow || e.Replayed
	if len(w.unapplied) == maxUnapplied {
		w.overflow = true
	}
	if !w.overflow {
		w.unapplied[strings.Clone(e.ID)] = true // the id may share its memory with all headers of the message
	}
	return repeated
}

// redeliveryError returns an error that causes another delivery and counts no attempt.
func redeliveryError(k Kind) error {
	return fmt.Errorf("middleware: %w: %w", inbox.ErrInfrastructure, k.Misplaced())
}

// probe is the context of one watched call. It notes who uses it, because that is all that Dedup can see of inner middleware.
type probe struct {
	context.Context //nolint:containedctx // it is a context

	mu                 sync.Mutex
	sleeps             bool // it reads no whole call stack until Retry calls Done, or it is asked for the transaction
	kinds              Kind
	unseen             Kind // those of kinds whose harm the probe cannot see
	seenRetries        int  // how many of Watermill's Retry call Done on the probe
	hadTx              bool
	retried            bool
	rewrote            bool // an attempt that had the transaction was retried
	passedDeduplicator bool // code behind a Deduplicator ran
	poisoned           bool
	poisonInTx         bool // the poison queue's publisher asked for the transaction
}

// verdict returns why a call that returned no error must not commit. repeated means that a Deduplicator may have seen the event before.
func (p *probe) verdict(e inbox.Event, repeated bool) error {
	switch {
	case p.poisonInTx && !p.hadTx: // the transaction holds the poison message and nothing else
		return nil
	case p.poisonInTx, p.poisoned && e.Replayed:
		return event.Permanent(fmt.Errorf("middleware: the handler failed: %w", PoisonQueue.Misplaced()))
	case p.poisoned:
		return ErrPoisoned
	case p.rewrote, p.retried && p.kinds&Deduplicator != 0:
		return redeliveryError(Retry)
	case repeated && !p.passedDeduplicator:
		return fmt.Errorf("middleware: %w", Deduplicator.Misplaced())
	}
	return nil
}

// Done is called by Watermill's Retry before each attempt, and in each pause. A Timeout between Dedup and Retry hides these calls.
func (p *probe) Done() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	// A Retry whose call the probe had slept through would look like one behind a Timeout.
	if p.sleeps && ofFrame(callers.Nearest()) != Retry {
		return p.Context.Done()
	}
	p.sleeps = false
	frames := framesInsideDedup(callers.Frames())
	switch {
	case isBackoffOfRetry(frames):
		p.retried, p.rewrote = true, p.hadTx
	case len(frames) > 0 && ofFrame(frames[0]) == Retry:
		p.seenRetries = max(p.seenRetries, retries(unwatched(frames)))
	}
	p.note(frames, false)
	return p.Context.Done()
}

// Value is called by everything that needs the transaction, by PoisonQueue when it publishes, and in each pause of Millrace's Retry.
func (p *probe) Value(key any) any {
	value := p.Context.Value(key)
	_, isTx := value.(txcontext.Tx)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.sleeps && !isTx {
		return value
	}
	p.sleeps = false
	frames := framesInsideDedup(callers.Frames())
	p.note(frames, isTx)
	switch {
	case isPauseOfOwnRetry(frames):
		p.retried, p.rewrote = true, p.hadTx
	case runs(frames, ".publishPoisonMessage"):
		p.poisoned, p.poisonInTx = true, p.poisonInTx || isTx
	case isTx:
		p.hadTx = true
	}
	return value
}

// isPauseOfOwnRetry reports whether Millrace's Retry asks for the signal of a stop.
func isPauseOfOwnRetry(frames []runtime.Frame) bool {
	at := slices.IndexFunc(frames, func(frame runtime.Frame) bool { return strings.HasSuffix(frame.Function, retryFunction) })
	return at > 0 && strings.HasSuffix(frames[at-1].Function, "/event.Stopping")
}

func (p *probe) note(frames []runtime.Frame, asksForTx bool) {
	p.noteUnseen(frames, asksForTx)
	kinds := ofFrames(frames)
	p.kinds |= kinds
	p.passedDeduplicator = p.passedDeduplicator || kinds&Deduplicator != 0 && !runs(frames, "(*Deduplicator).IsDuplicate")
}

// framesInsideDedup cuts off the frames of Dedup and of all that surrounds it.
func framesInsideDedup(frames []runtime.Frame) []runtime.Frame {
	for i, frame := range frames {
		if strings.HasSuffix(frame.Function, "/order.(*Watch).watched") || strings.Contains(frame.Function, effectFunction) {
			return frames[:i]
		}
	}
	return frames
}

func runs(frames []runtime.Frame, function string) bool {
	return slices.ContainsFunc(frames, func(frame runtime.Frame) bool { return strings.Contains(frame.Function, function) })
}
