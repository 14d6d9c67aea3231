package forwarder

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/database/destination"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/transport"
)

//go:embed sql/old_tables.sql
var oldTablesSQL string

// refusalTime is how long a refusal is repeated without another look, because the relay tries a held topic often.
const refusalTime = 30 * time.Second

// sentBeforeTimeout allows for a scan of the outbox.
const sentBeforeTimeout = time.Minute

// keyChecker is a publisher that can compare a message with the records of its topic, such as kafka.Publisher.
type keyChecker interface {
	CheckKeys(ctx context.Context, topic string, msg *message.Message) error
}

// moveCheck looks for mistakes in a move from another producer. If a topic's keys would move to other partitions, it stores an
// exception or holds the topic. It also logs the tables of watermill-sql that may have rows left.
type moveCheck struct {
	broker      keyChecker        // nil if the publisher cannot tell
	destination *kafkaDestination // nil unless the publisher is Millrace's own
	db          *sql.DB
	schema      string
	logger      watermill.LoggerAdapter
	listed      sync.Once

	mu       sync.Mutex
	verdicts map[string]keyVerdict // by topic
}

type keyVerdict struct {
	refusal error
	at      time.Time
}

// passed reports whether check has let a batch of the topic pass.
func (c *moveCheck) passed(topic string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	verdict, known := c.verdicts[topic]
	return known && verdict.refusal == nil
}

// check returns the reason why the batch must not be sent. A topic that has passed once is not checked again.
func (c *moveCheck) check(ctx context.Context, b transport.Batch) error {
	c.mu.Lock()
	verdict, known := c.verdicts[b.Topic()]
	c.mu.Unlock()
	if known && (verdict.refusal == nil || time.Since(verdict.at) < refusalTime) {
		return verdict.refusal
	}
	msg, err := b.Message(0)
	if err != nil {
		return err
	}
	// event.New sets a version. An event without one comes from code that was written for plain Watermill.
	if _, versioned := msg.Metadata[event.VersionKey]; !versioned {
		c.listed.Do(func() { c.logOldTables(ctx) })
	}
	// Several services can write dead-letter records to one topic, and their order does not matter.
	if c.broker != nil && !strings.HasPrefix(msg.Metadata[event.IDKey], header.DeadLetterPrefix) {
		if err = c.compare(ctx, b, msg); err != nil && !keysMove(err) {
			return err
		}
	}
	if err == nil && c.destination != nil {
		if err := c.destination.settle(ctx, b.Topic()); err != nil {
			return err
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.verdicts[b.Topic()] = keyVerdict{err, time.Now()}
	return err
}

func (c *moveCheck) compare(ctx context.Context, b transport.Batch, msg *message.Message) error {
	refusal := c.broker.CheckKeys(ctx, b.Topic(), msg)
	if !keysMove(refusal) {
		return refusal
	}
	// If this outbox already sends to the topic, it shares the topic with the other producer. A change would move its own keys.
	limited, stop := context.WithTimeout(ctx, sentBeforeTimeout)
	defer stop()
	if written, err := destination.Written(limited, c.db, c.schema, b.Topic()); err != nil || written {
		return err
	}
	if needed, ok := errors.AsType[*transport.NeedsException](refusal); ok && c.destination != nil {
		return c.destination.except(limited, b.Topic(), needed)
	}
	return refusal
}

// logOldTables logs no error, because another subscriber may read these tables.
func (c *moveCheck) logOldTables(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, postgres.SettleTimeout)
	defer cancel()
	var tables string
	if err := postgres.QueryRow(ctx, c.db, oldTablesSQL).Scan(&tables); err != nil {
		c.logger.Info("Cannot look for tables of watermill-sql", watermill.LogFields{"reason": err.Error()})
	} else if tables != "" {
		c.logger.Info("The relay does not send rows in the tables of watermill-sql: count pending rows with millrace adopt plan",
			watermill.LogFields{"tables": tables})
	}
}

// keysMove recognises transport.ErrKeysMove by its class.
func keysMove(err error) bool { return event.Class(err) == "keys_move" }
