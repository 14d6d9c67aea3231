package outboxstore

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"

	"github.com/millrace-go/millrace/internal/base/kind"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/database/destination"
	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/operator_confirm.sql
var operatorConfirmSQL string

// ErrConfirmed means that this cluster or number of partitions is confirmed already, or that nothing has been sent to the topic yet.
var ErrConfirmed = kind.Conflict.New("confirmed already, or never sent to")

// ConfirmPartitions lets relays send to a topic again after its number of partitions has changed: see outbox.Partitions. Call it after
// the consumers have handled everything in the topic. Otherwise a key's next event may be handled before its previous one.
//
// Once you confirm, each relay stops using the old number at its next read of the outbox, even if it has not seen the change in Kafka.
// Before that, a relay that has not seen the change keeps sending. So if the topic has traffic, pause it first, then wait for the
// consumers, and then confirm.
//
// It returns ErrConfirmed if there is nothing to confirm. A dry run only checks whether the call would succeed.
func (o *Operator) ConfirmPartitions(ctx context.Context, topic string, partitions int32, reason string, dryRun bool) error {
	err := naming.ValidateTopic(topic)
	if partitions < 1 {
		err = errors.Join(err, fmt.Errorf("partitions %d is not positive", partitions))
	}
	if err != nil {
		return fmt.Errorf("outbox: confirm: %w", err)
	}
	return o.changeControl(ctx, "confirm", reason, dryRun, func(ctx context.Context, tx *sql.Tx) (audited, error) {
		result, err := tx.ExecContext(ctx, o.sql(operatorConfirmSQL), topic, partitions)
		return audited{"topic " + topic, map[string]any{"topic": topic, "partitions": partitions}}, changedOne(result, err, "topic "+topic, ErrConfirmed)
	})
}

// ConfirmCluster moves the outbox to the Kafka cluster with this id, which a refused relay names in its log. An outbox belongs to the
// cluster of its first relay, and relays of other clusters send nothing.
//
// Within a third of their lease, the relays of the earlier cluster stop, and those of this one start. Sent events are not sent again.
//
// It returns ErrConfirmed if the outbox has this cluster already. A dry run only checks whether the call would succeed.
func (o *Operator) ConfirmCluster(ctx context.Context, id, reason string, dryRun bool) error {
	if id == "" || !postgres.IsText(id) {
		return fmt.Errorf("outbox: confirm: %q is no cluster's id", id)
	}
	return o.changeControl(ctx, "confirm", reason, dryRun, func(ctx context.Context, tx *sql.Tx) (audited, error) {
		before, err := destination.Read(ctx, tx, o.config.Schema)
		if err != nil {
			return audited{}, outboxdb.Explain(err)
		}
		result, err := destination.StoreCluster(ctx, tx, o.config.Schema, id, true)
		return audited{"cluster " + id, map[string]any{"cluster": id, "before": before.Cluster}}, changedOne(result, err, "cluster "+id, ErrConfirmed)
	})
}
