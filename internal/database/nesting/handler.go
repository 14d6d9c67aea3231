package nesting

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"weak"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/process/guard"
)

// HandlerOf returns the scope of the handler that ctx comes from, or nil.
func HandlerOf(ctx context.Context) *txcontext.Scope {
	s := txcontext.ScopeOf(ctx)
	for s != nil && s.Handler.Consumer == "" {
		s = txcontext.ScopeOf(s.Context)
	}
	return s
}

// ErrNotJoined is the reason for Report when the consumer has not asked to join.
var ErrNotJoined = errors.New("call outbox.JoinTx or pgxtx.Join instead, or set the consumer's JoinTransactions; " +
	"if it must commit by itself, call outbox.IndependentTx or pgxtx.Independent")

// reported holds each place that Report or ReportName has logged, so that the process logs each mistake once.
var reported sync.Map

type place struct {
	db             weak.Pointer[sql.DB]
	consumer, line string
}

// Report logs that call begins a transaction of its own in a handler, once for each consumer and calling line.
func Report(handler *txcontext.Scope, call string, reason error) {
	db, _ := handler.Pool.(*sql.DB)
	at := place{weak.Make(db), handler.Handler.Consumer, callingLine()}
	if _, known := reported.LoadOrStore(at, true); known {
		return
	}
	guard.OrStandardError(handler.Handler.Logger).Error("A handler begins a transaction of its own, which commits again whenever the event is retried", reason,
		watermill.LogFields{"consumer": at.consumer, "call": call, "caller": at.line})
}

// ReportName logs that a handler records external calls under a name that is not its consumer's, once for each consumer and name.
func ReportName(handler *txcontext.Scope, name string) {
	db, _ := handler.Pool.(*sql.DB)
	if _, known := reported.LoadOrStore(place{weak.Make(db), handler.Handler.Consumer, "External " + name}, true); known {
		return
	}
	guard.OrStandardError(handler.Handler.Logger).Error("A handler makes external calls under another consumer's name, so the two make only one call for each event and step",
		errors.New("leave External.Consumer empty; that changes the idempotency keys, so first let this consumer finish its failed events"),
		watermill.LogFields{"consumer": handler.Handler.Consumer, "external_consumer": name})
}

// callingLine returns file and line of the application's call.
func callingLine() string {
	var counters [12]uintptr
	frames := runtime.CallersFrames(counters[:runtime.Callers(3, counters[:])])
	for {
		frame, more := frames.Next()
		name, _, _ := strings.Cut(strings.TrimPrefix(frame.Function, "github.com/millrace-go/millrace/"), ".")
		if !more || name != "outbox" && name != "pgxtx" && name != "otel" {
			return fmt.Sprintf("%s:%d", frame.File, frame.Line)
		}
	}
}
