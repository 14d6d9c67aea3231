package delivery

// Watermill's requestreply publishes a command's reply inside the handler, and so in its transaction. That is right for a success, whose
// reply must wait for the commit. But an error reply would roll back with the handler's writes, and the caller would wait in vain. And
// with AckCommandErrors, which hides the handler's error, it would commit together with the writes of a failed handler.
//
// So the pipeline's Publisher hands an error reply to this file, which sends it once the handler's writes are undone. If the error is
// not hidden, that is at the end of the round: a caller must not hear of a failure that an immediate retry then cures.

import (
	"context"
	"database/sql"
	"fmt"
	"regexp"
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
	errorKey     = "_watermill_requestreply_error"
)

// stateInText finds the SQLSTATE in the text of an error of pgx or lib/pq.
var stateInText = regexp.MustCompile(`\((?:SQLSTATE )?([0-9A-Z]{5})\)`)

// repliedError is a handler's error, of which a reply has only the text.
type repliedError string

func (e repliedError) Error() string { return string(e) }

// SQLState lets package failure classify the error like the driver's own.
func (e repliedError) SQLState() string {
	if match := stateInText.FindStringSubmatch(string(e)); match != nil {
		return match[1]
	}
	return ""
}

const requestAdvice = "the handler has sent a command of requestreply, which leaves only after the commit: " +
	"if it waits for the reply, give its consumer NoTransaction"

// replies follows requestreply through one run of a handler.
type replies struct {
	operation  string // of the handled command; "" if the event is no request
	errorReply atomic.Pointer[func(context.Context) error]
	cause      atomic.Pointer[repliedError] // of the error reply
	asked      atomic.Bool                  // the handler has sent a request of its own
	failed     bool                         // the handler has returned an error
}

// operationOf returns the id of a request, and "" for a reply or any other message.
func operationOf(metadata message.Metadata) string {
	if _, isReply := metadata[hasErrorKey]; isReply {
		return ""
	}
	return metadata[operationKey]
}

// Holds reports whether a message that the handler publishes is the error reply to the handled command. It then sets cause, and the
// publisher calls Hold. Holds also notes a request of the handler's own in asked, and drops the error reply if a successful one follows.
func (r *replies) Holds(metadata message.Metadata) bool {
	if operation := operationOf(metadata); operation != "" && operation != r.operation {
		r.asked.Store(true)
	}
	if r.operation == "" || metadata[operationKey] != r.operation {
		return false
	}
	switch metadata[hasErrorKey] {
	case "1":
		r.cause.Store(new(repliedError(metadata[errorKey])))
		return true
	case "0": // the user's own code has called the handler again, and that call has succeeded
		r.errorReply.Store(nil)
	}
	return false
}

// Hold keeps the function that writes the error reply. withReply calls it if the handler returns nil. Otherwise leaveErrorReply moves it to
// the Delivery.
func (r *replies) Hold(send func(context.Context) error) { r.errorReply.Store(&send) }

// withReply calls the handler. If the handler returns nil after an error reply, withReply undoes its writes, and writes only the reply.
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
	produced, err := r.callHandler(ctx, tx, msg)
	r.replies.failed = err != nil
	send := r.replies.errorReply.Load()
	switch {
	case err != nil && r.replies.asked.Load():
		return nil, fmt.Errorf("%w (%s)", err, requestAdvice)
	case err != nil || send == nil:
		return produced, err
	case failure.LostRace(*r.replies.cause.Load()): // the command is not at fault, so it must not be acknowledged
		return nil, *r.replies.cause.Load()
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

// pendingReply is the error reply that a delivery has yet to send.
type pendingReply struct {
	awaitsRound bool                        // a Consumer makes the attempts, and sends the reply if all of them fail
	send        func(context.Context) error // nil without a reply
}

// holdErrorReplies makes the error replies of the round that begins wait for sendErrorReply.
func (d *Delivery) holdErrorReplies() { d.reply = pendingReply{awaitsRound: true} }

// leaveErrorReply takes the error reply of an attempt that has rolled back with err. An outage or a stop is not the command's fault, so its
// caller gets the reply of a later attempt instead. Without a Consumer, no round is known, so the reply is sent at once.
func (r *effectRun) leaveErrorReply(ctx context.Context, err error) {
	d, send := r.delivery, r.replies.errorReply.Load()
	if send == nil || !r.replies.failed || err == nil || failure.IsInfrastructure(err) || IsStop(ctx, err) {
		return
	}
	d.reply.send = *send
	if !d.reply.awaitsRound {
		r.effect.sendErrorReply(ctx, d)
	}
}

// sendErrorReply commits the reply that leaveErrorReply has left, if any. The transaction has ended, so it needs no second connection.
func (f *Effect) sendErrorReply(ctx context.Context, d *Delivery) {
	send := d.reply.send
	if send == nil {
		return
	}
	d.reply.send = nil
	if err := send(txcontext.Without(ctx)); err != nil {
		f.Logger.Error("The error reply of a command cannot be published", err, logFields(d.event, nil))
	}
}
