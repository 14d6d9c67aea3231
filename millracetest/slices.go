package millracetest

import (
	"context"
	"database/sql"
	"errors"
	"slices"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/outbox"
)

var _ transport.Scripted = (*subscription)(nil)

// offer gives the records to the consumer in slices, as Kafka's subscriber would, and returns when all are acknowledged.
func (s *subscription) offer(ctx context.Context, records []record) error {
	handling, cancel := context.WithCancel(context.WithoutCancel(ctx)) // the kit's deadline must not shorten the handler's time
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	for len(records) > 0 && ctx.Err() == nil {
		offered := sliceOf(handling, records)
		s.taker.Take(handling, offered)
		var later []record
		for i, r := range offered {
			switch r.Outcome {
			case transport.Later:
				later = append(later, records[i])
			case transport.Alone:
				if err := s.deliver(ctx, records[i]); err != nil {
					return err
				}
			case transport.Handled:
			}
		}
		records = slices.Concat(later, records[len(offered):])
	}
	return ctx.Err()
}

// sliceOf returns the first records that fit into a slice.
func sliceOf(ctx context.Context, records []record) (slice []transport.Record) {
	queues, size := map[string]int{}, 0
	for i, r := range records {
		if size += len(r.msg.Payload); i == transport.MaxSliceEvents || i > 0 && size > transport.MaxSliceBytes {
			break
		}
		queue, known := queues[string(r.delivery.Key)]
		if !known || r.delivery.Key == nil {
			queue, queues[string(r.delivery.Key)] = i, i
		}
		msg := clone(r.msg)
		msg.SetContext(event.ContextWithDelivery(ctx, r.delivery))
		slice = append(slice, transport.Record{Message: msg, Delivery: r.delivery, Queue: queue})
	}
	return slice
}

// Around applies RollBackFirst to a slice.
func (s *subscription) Around(ctx context.Context, tx *sql.Tx, handle transport.Handle) error {
	if s.rollBackFirst != nil {
		err := outbox.JoinTx(ctx, s.rollBackFirst, func(ctx context.Context, tx *sql.Tx) error {
			if err := handle(ctx, tx); err != nil {
				return err
			}
			return errRolledBack
		})
		if !errors.Is(err, errRolledBack) {
			return err
		}
	}
	return handle(ctx, tx)
}
