package delivery

// Watermill's requestreply publishes a command's reply inside the handler, and so in its transaction. That is right for a success, whose
// reply must wait for the commit. But an error reply would roll back with the handler's writes, and the caller would wait in vain. And
// with AckCommandErrors, which hides the handler's error, it would commit together with the writes of a failed handler.
//
// So the pipeline's Publisher hands an error reply to this file, which sends it once the handler's writes are undone.

import (
	"context"
	"database/sql"
	"fmt"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/consumer/failure"
)

// These are requestreply's metadata keys. An import of that package would link cqrs and protobuf into every consumer.
const (
	operationKey = "_watermill_requestreply_op_id"
	hasErrorKey  = "_watermill_requestreply_has_error" // only a reply has it
)

const requestAdvice = "the handler has sent a command of requestreply, which leaves only after the commit: " +
	"if it waits for the reply, give its consumer NoTransaction"

// replies follows requestreply through one run of a handler.
type replies struct {
	operation  string // of the handled command; "" if the event is no request
	errorReply atomic.Pointer[func(context.Context) error]
	asked      atomic.Bool // the handler has sent a request of its own
	failed     bool        // the handler has returned an error
}

// operationOf returns the id of a request, and "" for a reply or any other message.
func operationOf(metadata message.Metadata) string {
	if _, isReply := metadata[hasErrorKey]; isReply {
		return ""
	}
	return metadata[operationKey]
}

// Holds implements txcontext.Replies.
func (r *replies) Holds(metadata message.Metadata) bool {
	if operation := operationOf(metadata); operation != "" && operation != r.operation {
		r.asked.Store(true)
	}
	return r.operation != "" && metadata[operationKey] == r.operation && metadata[hasErrorKey] == "1"
}

// Hold implements txcontext.Replies.
func (r *replies) Hold(send func(context.Context) error) { r.errorReply.Store(&send) }

// withReply calls the handler. If that hides its error behind an error reply, withReply undoes its writes, and writes the reply alone.
func (r *effectRun) withReply(ctx context.Context, tx *sql.Tx, msg *message.Message) ([]*message.Message, error) {
	scope := txcontext.ScopeOf(ctx)
	r.replies = replies{operation: operationOf(r.metadata)}
	scope.Handler.Replies = &r.replies
	var forgetRows func()
	if r.replies.operation != "" {
		if _, err := tx.ExecContext(ctx, "savepoint millrace_request"); err != nil {
			return nil, failure.Infrastructure("make a savepoint for a request", err)
		}
		forgetRows = scope.Rows.Savepoint()
	}
	produced, err := r.callHandler(msg)
	r.replies.failed = err != nil
	send := r.replies.errorReply.Load()
	switch {
	case err != nil && r.replies.asked.Load():
		return nil, fmt.Errorf("%w (%s)", err, requestAdvice)
	case err != nil || send == nil:
		return produced, err
	}
	if _, err := tx.ExecContext(ctx, "rollback to savepoint millrace_request"); err != nil {
		return nil, fmt.Errorf("middleware: undo the writes of a command that has an error reply: %w", err)
	}
	forgetRows()
	if published := r.published.Swap(0); published > 0 {
		r.effect.Logger.Info("A command has an error reply, so the events that its handler has published are rolled back",
			logFields(r.event, watermill.LogFields{"rolled_back_events": published}))
	}
	return nil, (*send)(ctx)
}

// sendErrorReply commits the error reply of an attempt that has rolled back with err. Call it after the transaction has ended, so that it
// needs no second connection. An outage or a stop is not the command's fault, so its caller gets the reply of a later attempt instead.
func (r *effectRun) sendErrorReply(ctx context.Context, err error) {
	if !r.replies.failed || err == nil || failure.IsInfrastructure(err) || IsStop(ctx, err) {
		return
	}
	if send := r.replies.errorReply.Load(); send != nil {
		if err := (*send)(txcontext.Without(ctx)); err != nil {
			r.effect.Logger.Error("The error reply of a command cannot be published", err, logFields(r.event, nil))
		}
	}
}
