package publishing

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/outbox"
)

const (
	// maxTries limits the tries of one Publish. Each try also skips the pool's broken connections.
	maxTries = 3

	// maxListBytes limits the payloads of a list that commits in one statement. For a larger one, BEGIN and COMMIT hardly count.
	maxListBytes = 1 << 20
)

// ownCommit is a Publish without a transaction of the caller's.
type ownCommit struct {
	*Publisher
	topic    string
	messages []*message.Message

	session postgres.Autocommit
	drafts  []*draft // nil if the messages need a transaction; they keep their ids from try to try

	connected bool // in any try
	doubtful  bool // a statement has failed, but it may have committed, or may still commit
}

// commit writes all messages or none. Like a broker's publisher, it ignores that a request was cancelled, and outlasts a lost
// connection and a full server. It gives up at once if the database is away, or if the answer to a COMMIT is lost.
func (p *Publisher) commit(topic string, messages []*message.Message) error {
	ctx, cancel := context.WithTimeout(txcontext.Without(context.WithoutCancel(messages[0].Context())), postgres.SettleTimeout)
	defer cancel()
	c := &ownCommit{Publisher: p, topic: topic, messages: messages}
	c.drafts = c.forOneStatement(txcontext.With(ctx, txcontext.Tx{Native: &c.session}))
	for tries := 1; ; tries++ {
		err := backoff.Retry(ctx, func() (again bool, err error) {
			err = c.try(ctx)
			return postgres.IsFull(err), err // another caller may soon return an open connection to the pool
		})
		if err == nil {
			return nil
		}
		if tries == maxTries || !failure.IsInfrastructure(err) || errors.Is(err, outbox.ErrOutcomeUnknown) || p.isAway(ctx) {
			return c.explain(ctx, err)
		}
	}
}

// isAway closes the pool's broken connections, and reports whether another try would be in vain.
func (p *Publisher) isAway(ctx context.Context) bool {
	err := outbox.Reconnect(ctx, p.db)
	return err != nil && !postgres.IsFull(err)
}

// forOneStatement returns the drafts, or nil unless one INSERT can write them all. A conflict would split a list, and a poison copy
// holds a lock against erasure from an earlier statement. A caller can ask outbox.Lookup about a chosen id, and a delayed INSERT must
// not overturn that answer.
func (c *ownCommit) forOneStatement(ctx context.Context) (drafts []*draft) {
	if len(c.messages) > outbox.DefaultMaxRows {
		return nil
	}
	bytes := 0
	for _, msg := range c.messages {
		d := newDraft(copyInto(ctx, msg))
		if _, linked := d.Metadata[header.PoisonedIDKey]; linked || header.WasPoisoned(d.Metadata) {
			return nil
		}
		c.identify(c.topic, d)
		if bytes += len(d.Payload); d.origin == chosen || len(c.messages) > 1 && (d.mayConflict() || bytes > maxListBytes) {
			return nil
		}
		drafts = append(drafts, d)
	}
	return drafts
}

func (c *ownCommit) try(ctx context.Context) error {
	if err := c.askPool(ctx); err != nil {
		return err
	}
	if c.drafts == nil || *c.needsBegin.Load() {
		return outbox.TxConfig{Isolation: sql.LevelReadCommitted, MaxAttempts: 1}.IndependentTx(ctx, c.db, c.inTransaction)
	}
	return postgres.OnConn(ctx, c.db, func(ctx context.Context, conn *sql.Conn) error {
		c.connected, c.session.Conn = true, conn
		return postgres.LostWhileIdle(ctx, conn, postgres.Repeat(ctx, postgres.DefaultAttempts, func() error { return c.inOneStatement(ctx) }))
	})
}

// askPool sets needsBegin. The first answer stays, because a transaction would repeat a doubtful statement under other ids.
func (p *Publisher) askPool(ctx context.Context) error {
	if p.needsBegin.Load() != nil {
		return nil
	}
	return postgres.OnConn(ctx, p.db, func(ctx context.Context, conn *sql.Conn) error {
		needs, err := postgres.NeedsBegin(ctx, conn)
		if err == nil {
			p.needsBegin.CompareAndSwap(nil, &needs)
		}
		return err
	})
}

func (c *ownCommit) inTransaction(ctx context.Context, _ *sql.Tx) error {
	c.connected = true
	copies := make([]*message.Message, len(c.messages))
	for i, msg := range c.messages {
		copies[i] = copyInto(ctx, msg)
	}
	return postgres.MarkLost(c.write(c.topic, copies))
}

// inOneStatement is safe to repeat, even while the server still runs an earlier try: the primary key makes the slower INSERT wait for
// the other, and refuses it if that commits. The outbox's trigger makes the commit durable.
func (c *ownCommit) inOneStatement(ctx context.Context) error {
	if err := c.place(c.topic, c.drafts...); err != nil {
		return err
	}
	err := c.insert(c.topic, c.drafts)
	if c.doubtful && (err == nil || errors.Is(err, outbox.ErrConflict)) { // nobody else has these random ids
		// The earlier try may have committed on the primary alone: a cancel or a kill ends its wait for the standby.
		_, err = c.session.Exec(ctx, postgres.AwaitStandby(c.schema))
	}
	if err = postgres.Confirmed(ctx, err); err == nil {
		return nil
	}
	c.doubtful = c.doubtful || !event.IsPermanent(err) && !postgres.RolledBack(err)
	return err
}

// explain adds to the last try's error what the caller must know.
func (c *ownCommit) explain(ctx context.Context, err error) error {
	if c.doubtful {
		err = fmt.Errorf("%w: %w", outbox.ErrOutcomeUnknown, err)
	}
	switch {
	case ctx.Err() == nil:
		return err
	case postgres.IsFull(err):
		return fmt.Errorf("no connection within %s: %w", postgres.SettleTimeout, postgres.ExplainRefusal(err))
	case !c.connected:
		return fmt.Errorf("no connection within %s (if the caller's own transaction holds one, attach that with event.InTx): %w",
			postgres.SettleTimeout, err)
	case len(c.messages) > outbox.DefaultMaxRows:
		return fmt.Errorf("a Publish without a transaction has %s, and %d messages took longer (publish fewer in each call, "+
			"or attach your own transaction with event.InTx): %w", postgres.SettleTimeout, len(c.messages), err)
	}
	return fmt.Errorf("a Publish without a transaction has %s, and PostgreSQL took longer: %w", postgres.SettleTimeout, err)
}

// copyInto returns a copy of msg whose context has the end and the transaction of ctx.
func copyInto(ctx context.Context, msg *message.Message) *message.Message {
	return copyWith(txcontext.WithValuesOf(ctx, msg.Context()), msg)
}
