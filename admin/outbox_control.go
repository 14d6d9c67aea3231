package admin

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"maps"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/outboxstore"
	"github.com/millrace-go/millrace/internal/base/kind"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/database/destination"
	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/transport/ask"
)

var (
	//go:embed sql/outbox_pause.sql
	outboxPauseSQL string
	//go:embed sql/outbox_resume.sql
	outboxResumeSQL string
	//go:embed sql/outbox_confirm.sql
	outboxConfirmSQL string
)

// PauseSending stops all relays from sending the events of a topic, or of an aggregate in all topics, until ResumeSending. Set only
// the Topic of target, or its AggregateType and AggregateID. Sends in progress finish, and the pause outlasts restarts. If it exists
// already, the error has the kind Conflict.
func (c *Client) PauseSending(target admintype.Pause) Change[struct{}] {
	return c.ofRelays("pause", pauseAudit(target), target.Validate(), outboxstore.ErrPaused, func(ctx context.Context, tx *sql.Tx, by inbox.By, _ map[string]any) (sql.Result, error) {
		return tx.ExecContext(ctx, c.query(outboxPauseSQL), target.Topic, target.AggregateType, target.AggregateID, by.Reason, by.Actor)
	})
}

// ResumeSending ends a pause. The waiting events are sent in order. Without such a pause, the error has the kind NotFound.
func (c *Client) ResumeSending(target admintype.Pause) Change[struct{}] {
	return c.ofRelays("resume", pauseAudit(target), target.Validate(), outboxstore.ErrNotPaused, func(ctx context.Context, tx *sql.Tx, _ inbox.By, _ map[string]any) (sql.Result, error) {
		return tx.ExecContext(ctx, c.query(outboxResumeSQL), target.Topic, target.AggregateType, target.AggregateID)
	})
}

func pauseAudit(p admintype.Pause) outboxstore.Audited {
	if p.Topic == "" {
		return outboxstore.Audited{Subject: p.String(), Detail: map[string]any{"aggregate_type": p.AggregateType, "aggregate_id": p.AggregateID}}
	}
	return outboxstore.Audited{Subject: p.String(), Detail: map[string]any{"topic": p.Topic}}
}

// ConfirmPartitions lets relays send to a topic again after its number of partitions has changed: see outbox.Partitions. Apply it after
// the consumers have handled everything in the topic. Otherwise a key's next event may be handled before its previous one.
//
// Once you confirm, each relay stops using the old number at its next read of the outbox, even if it has not seen the change in Kafka.
// Before that, a relay that has not seen the change keeps sending. So if the topic has traffic, pause it first, then wait for the
// consumers, and then confirm.
//
// The error has the kind Conflict if there is nothing to confirm. With Config.Ledger.Connection, it also refuses a number that Kafka
// does not report, because relays would hold the topic.
func (c *Client) ConfirmPartitions(topic string, partitions int32) Change[struct{}] {
	invalid := naming.ValidateTopic(topic)
	if partitions < 1 {
		invalid = errors.Join(invalid, fmt.Errorf("partitions %d is not positive", partitions))
	}
	entry := outboxstore.Audited{Subject: "topic " + topic, Detail: map[string]any{"topic": topic, "partitions": partitions}}
	return c.ofRelays("confirm", entry, invalid, outboxstore.ErrConfirmed, func(ctx context.Context, tx *sql.Tx, _ inbox.By, _ map[string]any) (sql.Result, error) {
		if err := c.requirePartitions(ctx, topic, int(partitions)); err != nil {
			return nil, err
		}
		return tx.ExecContext(ctx, c.query(outboxConfirmSQL), topic, partitions)
	})
}

func (c *Client) requirePartitions(ctx context.Context, topic string, partitions int) error {
	if len(c.config.Ledger.Connection.Brokers) == 0 {
		return nil
	}
	client, err := c.config.Ledger.Connection.NewClient(c.logger)
	if err != nil {
		return err
	}
	defer client.Close()
	topics, err := ask.Kafka(client).ListTopics(ctx, topic)
	switch there := topics[topic]; {
	case err != nil:
		return err
	case !topics.Has(topic):
		return fmt.Errorf("topic %q: %w in Kafka", topic, kind.NotFound)
	case there.Err != nil:
		return fmt.Errorf("topic %s: %w", topic, there.Err)
	case len(there.Partitions) != partitions:
		return fmt.Errorf("%w: topic %s has %d partitions, not %d", kind.Conflict, topic, len(there.Partitions), partitions)
	}
	return nil
}

// ConfirmCluster moves the outbox to the Kafka cluster with this id, which a refused relay names in its log. An outbox belongs to the
// cluster of its first relay, and relays of other clusters send nothing.
//
// Within a third of their lease, the relays of the earlier cluster stop, and those of this one start. Sent events are not sent again.
// If the outbox has this cluster already, the error has the kind Conflict.
func (c *Client) ConfirmCluster(id string) Change[struct{}] {
	var invalid error
	if id == "" || !postgres.IsText(id) {
		invalid = fmt.Errorf("%q is no cluster's id", id)
	}
	entry := outboxstore.Audited{Subject: "cluster " + id, Detail: map[string]any{"cluster": id}}
	return c.ofRelays("confirm", entry, invalid, outboxstore.ErrConfirmed, func(ctx context.Context, tx *sql.Tx, _ inbox.By, detail map[string]any) (sql.Result, error) {
		before, err := destination.Read(ctx, tx, c.config.Schema)
		if err != nil {
			return nil, err
		}
		detail["before"] = before.Cluster
		return destination.StoreCluster(ctx, tx, c.config.Schema, id, true)
	})
}

// relayStatement changes one row that all relays read. It may add to the detail of the audit entry.
type relayStatement func(ctx context.Context, tx *sql.Tx, by inbox.By, detail map[string]any) (sql.Result, error)

// ofRelays makes the Change of a statement, which fails with the error unchanged if it finds no row. A preview rolls it back.
func (c *Client) ofRelays(action string, entry outboxstore.Audited, invalid, unchanged error, statement relayStatement) Change[struct{}] {
	errDryRun := errors.New("dry run")
	return ofOne(invalid, func(ctx context.Context, by inbox.By, dryRun bool) (struct{}, error) {
		err := checkOutboxAuthor(by, action)
		if err == nil {
			err = outboxdb.RunAndCommit(ctx, c.db, sql.LevelReadCommitted, false, func(ctx context.Context, tx *sql.Tx) error {
				detail := maps.Clone(entry.Detail)
				switch n, err := postgres.Affected(statement(ctx, tx, by, detail)); {
				case err != nil:
					return outboxdb.Explain(err)
				case n == 0:
					return fmt.Errorf("%s: %w", entry.Subject, unchanged)
				case dryRun:
					return errDryRun
				}
				return outboxstore.Audit(ctx, tx, c.config.Schema, action, by, []outboxstore.Audited{{Subject: entry.Subject, Detail: detail}})
			})
		}
		if err != nil && !errors.Is(err, errDryRun) {
			return struct{}{}, fmt.Errorf("outbox: %s: %w", action, err)
		}
		return struct{}{}, nil
	}, fmt.Sprint(entry.Detail))
}

// checkOutboxAuthor requires an actor. Only an edit requires a reason.
func checkOutboxAuthor(by inbox.By, action string) error {
	if action != outboxEdit {
		by.Reason = cmp.Or(by.Reason, action)
	}
	return by.Validate()
}

func (c *Client) outbox() outboxstore.Reader { return outboxstore.NewReader(c.db, c.config.Schema) }
