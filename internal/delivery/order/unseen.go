package order

// Some middleware hides a failure, or repeats the handler, without any use of the context: IgnoreErrors, Duplicator, and Watermill's Retry
// behind middleware that derives a context with an end of its own, such as Timeout. The probe sees that such middleware is there, but not
// when it acts. So a Watch refuses every handler that uses the transaction behind it.

import (
	"fmt"
	"runtime"
	"slices"
	"strings"

	"github.com/millrace-go/millrace/internal/consumer/failure"
)

// hiding is the middleware that hides a failure from the transaction, or calls the handler twice in it. The option
// AckCommandHandlingErrors of cqrs does the same unnoticed, because it acts inside the handler. handlers.CQRS makes that option safe.
const hiding = IgnoreErrors | Duplicator

// noteUnseen notes such middleware among the callers. The handler may use it for steps of its own that do not ask for the transaction.
func (p *probe) noteUnseen(frames []runtime.Frame, asksForTx bool) {
	frames = unwatched(frames)
	if !asksForTx {
		_, frames = splitAtHandler(frames)
	}
	p.unseen |= ofFrames(frames) & hiding
	if retries(frames) > p.seenRetries {
		p.unseen |= Retry
	}
}

// unwatched returns the frames that the probe must judge. WatchCalls judges the middleware between its two ends. And a handler of another
// router may have got the context with a message.
func unwatched(frames []runtime.Frame) []runtime.Frame {
	if runs(frames, "/message.(*handler).handleMessage") {
		return nil
	}
	if at := slices.IndexFunc(frames, isInnerEnd); at >= 0 {
		return frames[:at]
	}
	if slices.ContainsFunc(frames, isOuterEnd) {
		return nil
	}
	return frames
}

// retries counts Watermill's Retry among the callers.
func retries(frames []runtime.Frame) (n int) {
	for i := range frames {
		if isBackoffOfRetry(frames[i:]) {
			n++
		}
	}
	return n
}

// isBackoffOfRetry reports whether the first frame is the loop of Watermill's Retry.
func isBackoffOfRetry(frames []runtime.Frame) bool {
	return len(frames) > 1 && strings.Contains(frames[0].Function, "cenkalti/backoff") && ofFrame(frames[1]) == Retry
}

// refusal returns the error for unseen middleware that could have harmed this call, or nil. returned says whether the handler has
// returned messages, which are written in the transaction too. Retry passes on only those of its last attempt.
func (p *probe) refusal(returned bool) error {
	for _, kind := range []Kind{IgnoreErrors, Duplicator, Retry} {
		if p.unseen&kind != 0 && (p.hadTx || returned && kind != Retry) {
			return parkingError(kind)
		}
	}
	return nil
}

// parkingError returns an error that parks the event with its key at once. The event is healthy, so it must not become a dead letter.
func parkingError(k Kind) error { return failure.Lasting(fmt.Errorf("middleware: %w", k.Misplaced())) }
