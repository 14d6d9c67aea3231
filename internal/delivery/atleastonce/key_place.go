package atleastonce

// The rows of a key must commit in order, although a message steps aside while it waits for its row (rows.go). So a delivery calls
// awaitPrevious before its event gets a row by any other statement than the shared INSERT.

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/delivery/gather"
	"github.com/millrace-go/millrace/internal/transport"
)

// keyPlace is a message's place in the queue of its key. The zero value stands for a message that is in no such queue, because it comes
// from the inbox or from a subscriber without key queues. All methods work for that too.
type keyPlace struct {
	position *transport.KeyPosition
	previous *gather.Member[owedRow] // the key's latest earlier event that has stepped aside to wait for its row, or nil
}

// rowAside is the transport.Aside of a message that has stepped aside to wait for its row.
type rowAside struct{ member *gather.Member[owedRow] }

// Hurry ignores the subscriber's request to write the row at once. The subscriber asks whenever its partition's queue is full. In a
// backlog that is always so, and each row would get a statement of its own.
func (rowAside) Hurry() {}

func placeOf(ctx context.Context) keyPlace {
	position := transport.KeyPositionOf(ctx)
	if position == nil {
		return keyPlace{}
	}
	aside, _ := delivery.CallersAside(position).(rowAside) // empty unless the key's previous event still waits for its row
	return keyPlace{position, aside.member}
}

// awaitPrevious has the row of the key's previous event written now, and waits for it. It returns false if that event must be delivered
// again first.
func (p keyPlace) awaitPrevious(ctx context.Context) bool { return p.previous.Await(ctx) }

// behind returns up to n of the events that wait in the partition.
func (p keyPlace) behind(n int) []transport.Waiting {
	if p.position == nil {
		return nil
	}
	return p.position.Queue.Behind(n)
}

// statementPermits returns the subscriber's semaphore for work that its workers do not limit, or nil.
func (p keyPlace) statementPermits() delivery.Permits {
	if p.position == nil {
		return nil
	}
	return p.position.Spare
}

// askToStepAside reports whether the message may step aside, which is true at most once. Only then may mayFollow and stepAside be called.
func (p keyPlace) askToStepAside(msg *message.Message) bool {
	return p.position != nil && p.position.Claim(msg)
}

// mayFollow reports whether a further event can arrive while this one waits.
func (p keyPlace) mayFollow() bool { return p.position.Queue.MayFollow() }

// stepAside lets the subscriber deliver the key's next event, while this one waits for the statement that it has joined.
func (p keyPlace) stepAside(joined *gather.Member[owedRow]) { p.position.StepAside <- rowAside{joined} }
