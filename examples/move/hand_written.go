package move

import (
	"context"
	"database/sql"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/outbox"
)

// Transfer moves the oldest pending row to the outbox. It returns sql.ErrNoRows if there is none.
func Transfer(ctx context.Context, db *sql.DB, publisher *outbox.ContextPublisher) error {
	return outbox.JoinTx(ctx, db, func(ctx context.Context, tx *sql.Tx) error {
		const take = `update old_outbox set sent_at = now()
			where position = (select position from old_outbox where sent_at is null order by position limit 1 for update)
			returning id, topic, type, key, payload`
		var id, topic, eventType, key string
		var payload []byte
		if err := tx.QueryRowContext(ctx, take).Scan(&id, &topic, &eventType, &key, &payload); err != nil {
			return err
		}
		msg := event.New(eventType, payload, event.WithID(id), event.PartitionKey(key))
		return publisher.Publish(topic, event.InTx(ctx, msg, tx))
	})
}
