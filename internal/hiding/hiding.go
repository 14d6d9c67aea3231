// Package hiding finds middleware inside Dedup that hides a failure from the transaction, or calls the handler twice in it.
//
// It knows Watermill's by the names of their functions. It cannot see the options AckCommandHandlingErrors of cqrs and
// AckCommandErrors of requestreply, because they act inside the handler.
package hiding

import (
	"errors"
	"reflect"
	"runtime"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"
)

// Warning is the text of the log line for each error of this package.
const Warning = "Middleware can commit a part of an effect, or double it"

var (
	errIgnoreErrors = errors.New("move IgnoreErrors before Dedup, because after it the writes of a failed handler are committed")
	errDuplicator   = errors.New("move Duplicator before Dedup, because after it each effect is committed twice")
)

// Check returns an error for each middleware that must not run inside Dedup, joined. It also recognises the handler that such a
// middleware returns.
func Check[F message.HandlerMiddleware | message.HandlerFunc](inner ...F) error {
	var errs []error
	for _, f := range inner {
		function := runtime.FuncForPC(reflect.ValueOf(f).Pointer())
		if function == nil {
			continue
		}
		// The compiler names a closure after the function into which it inlines the constructor, so the file counts too.
		file, _ := function.FileLine(function.Entry())
		switch place := function.Name() + " " + file; {
		case strings.Contains(place, "/message/router/middleware.IgnoreErrors."), strings.HasSuffix(place, "/message/router/middleware/ignore_errors.go"):
			errs = append(errs, errIgnoreErrors)
		case strings.HasSuffix(place, "/message/router/middleware/duplicator.go"):
			errs = append(errs, errDuplicator)
		}
	}
	return errors.Join(errs...)
}
