package publishing

// This file handles a Publish whose messages carry no transaction. Usually it sends one INSERT without BEGIN and COMMIT, which saves two
// round trips. If the answer is lost, it repeats the INSERT with the same event_ids, so that no event is stored twice. Where a single
// statement is not safe, it uses an ordinary transaction. docs/decisions/0055-a-publish-is-one-statement.md lists those cases.

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/outbox"
)

const (
	// maxTries limits the tries of one Publish. Skipping a broken connection of the pool, or waiting for a full server, uses up no try.
	maxTries = 3

	// maxListBytes limits the total payload of several messages that commit in one statement. A larger list gets a transaction, because
	// BEGIN and COMMIT add little to the time that it takes.
	maxListBytes = 1 << 20
)

// ownCommit is the state of a Publish that must commit by itself, because its messages carry no transaction.
type ownCommit struct {
	*Publisher
	topic    string
	messages []*message.Message
	earlier  []string // for each message, the id of an earlier Publish whose outcome is unknown, or ""

	session postgres.Autocommit // stands in for a transaction in the drafts' contexts; each of its statements commits by itself
	drafts  []*draft            // nil if the messages need a transaction; they keep their ids from try to try
	latest  []*draft            // those of the latest write, in one statement or in a transaction

	connected        bool // at least one try has got a connection for the write; explain uses this to name the cause of a timeout
	mayHaveCommitted bool // a statement has failed with an unknown outcome, and may even commit later
}

// commit writes all messages or none, within postgres.SettleTimeout. Like a broker's publisher, it continues even if the messages'
// context is cancelled.
//
// It tries again after a lost connection, and while the server has no free connection. It gives up at once if the database is unreachable
// or read-only. It also gives up if the answer to a COMMIT is lost, because another transaction could store the events twice.
func (p *Publisher) commit(topic string, messages []*message.Message) error {
	ctx, cancel := context.WithTimeout(txcontext.Without(context.WithoutCancel(messages[0].Context())), postgres.SettleTimeout)
	defer cancel()
	c := &ownCommit{Publisher: p, topic: topic, messages: messages, earlier: p.doubts.take(topic, messages)}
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
			err = c.explain(ctx, err)
			c.keepDoubts(errors.Is(err, outbox.ErrOutcomeUnknown))
			return err
		}
	}
}

// keepDoubts saves the ids that a repeat of this failed Publish needs. Even a certain failure proves nothing about an earlier Publish.
// unknown means that this Publish may have committed (doubts.go).
func (c *ownCommit) keepDoubts(unknown bool) {
	for i, id := range c.earlier {
		if unknown {
			id = c.latest[i].id()
		}
		if id != "" {
			c.doubts.keep(c.topic, c.messages[i], id)
		}
	}
}

// draftOf returns a fresh draft of a message, in the transaction of ctx.
func (c *ownCommit) draftOf(ctx context.Context, index int) *draft {
	d := newDraft(copyInto(ctx, c.messages[index]))
	d.earlier = c.earlier[index]
	return d
}

// isAway closes the pool's broken connections, and reports whether the database is unreachable or read-only. Another try would then be
// useless. A server that only lacks a free connection does not count as away.
func (p *Publisher) isAway(ctx context.Context) bool {
	err := outbox.Reconnect(ctx, p.db)
	return err != nil && !postgres.IsFull(err)
}

// forOneStatement prepares the messages for a single INSERT without a transaction. It returns nil if they need a transaction:
//   - The list has too many messages or bytes.
//   - A message may be a poison message (poison.go). A statement before the INSERT then takes a lock that makes an erasure wait. This lock
//     must last until the INSERT has committed.
//   - The caller has chosen an event_id. After a failure, the caller can ask outbox.Lookup whether this id was stored. Without a
//     transaction, an INSERT that reaches the server late could still commit after Lookup has answered "no".
//   - One of several messages may conflict with a stored event. A conflict would split the list into several statements.
func (c *ownCommit) forOneStatement(ctx context.Context) (drafts []*draft) {
	if len(c.messages) > outboxdb.DefaultMaxRows {
		return nil
	}
	bytes := 0
	for i := range c.messages {
		d := c.draftOf(ctx, i)
		if _, linked := d.Metadata[header.PoisonedIDKey]; linked || header.WasPoisoned(d.Metadata) {
			return nil
		}
		c.identify(c.topic, d)
		bytes += len(d.Payload)
		isList := len(c.messages) > 1
		if d.origin == chosen || isList && (d.mayConflict() || bytes > maxListBytes) {
			return nil
		}
		drafts = append(drafts, d)
	}
	return drafts
}

// try writes the messages with a single statement if both they and the pool allow that, and otherwise in a transaction.
func (c *ownCommit) try(ctx context.Context) error {
	if err := c.askPool(ctx); err != nil {
		return err
	}
	if c.drafts == nil || *c.needsBegin.Load() {
		// IndependentTx would refuse the messages of a logger that publishes, and so fail this Publish.
		const forPGX = true
		return outboxdb.RunAndCommit(ctx, c.db, sql.LevelReadCommitted, forPGX, c.inTransaction)
	}
	return postgres.OnConn(ctx, c.db, func(ctx context.Context, conn *sql.Conn) error {
		c.connected, c.session.Conn = true, conn
		// The statement is safe to run again. Repeat runs it again after a serialization failure. If pgx has lost the connection,
		// LostWhileIdle makes OnConn try another connection.
		return postgres.LostWhileIdle(ctx, conn, postgres.Repeat(ctx, postgres.DefaultAttempts, func() error { return c.inOneStatement(ctx) }))
	})
}

// askPool finds out whether the pool needs a transaction even for a single INSERT. For example, lib/pq needs one behind a pooler. askPool
// stores the answer in needsBegin.
//
// The first answer is never replaced. Otherwise a Publish could switch to a transaction after an INSERT with an unknown outcome. The
// transaction would choose new ids, and so could store the events twice.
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

// inTransaction writes the messages in the transaction that ctx carries. Each call starts from fresh copies, and so makes new random ids.
func (c *ownCommit) inTransaction(ctx context.Context, _ *sql.Tx) error {
	c.connected = true
	c.latest = make([]*draft, len(c.messages))
	for i := range c.messages {
		c.latest[i] = c.draftOf(ctx, i)
		c.latest[i].ownTx = true
	}
	return postgres.MarkLost(c.write(c.topic, c.latest))
}

// inOneStatement writes the drafts with an INSERT that commits by itself. The outbox's trigger makes the commit durable.
//
// It is safe to repeat, even while the server still runs an earlier try, because all tries use the same ids. The primary key makes the
// slower INSERT wait for the faster one, and refuses the slower one if the faster one commits.
func (c *ownCommit) inOneStatement(ctx context.Context) error {
	c.latest = c.drafts
	if err := c.place(c.topic, c.drafts...); err != nil {
		return err
	}
	err := c.insert(c.topic, c.drafts)
	// Nobody else has these random ids, so a conflict means that an earlier try has stored the events.
	if c.mayHaveCommitted && (err == nil || errors.Is(err, outbox.ErrConflict)) {
		// That try may have committed only on the primary: if its statement was cancelled or its session killed, it stopped waiting for
		// the synchronous standby. So wait for the standby before reporting success.
		_, err = postgres.AwaitStandby(ctx, c.session.Conn, c.schema, "")
	}
	if err = postgres.Confirmed(ctx, err); err == nil {
		return nil
	}
	c.mayHaveCommitted = c.mayHaveCommitted || !event.IsPermanent(err) && !postgres.RolledBack(err)
	return err
}

// explain adds two facts to the last try's error, where they apply: that the events may have committed, and why the time ran out.
func (c *ownCommit) explain(ctx context.Context, err error) error {
	if c.mayHaveCommitted {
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
	case len(c.messages) > outboxdb.DefaultMaxRows:
		return fmt.Errorf("a Publish without a transaction has %s, and %d messages took longer (publish fewer in each call, "+
			"or attach your own transaction with event.InTx): %w", postgres.SettleTimeout, len(c.messages), err)
	}
	return fmt.Errorf("a Publish without a transaction has %s, and PostgreSQL took longer: %w", postgres.SettleTimeout, err)
}

// copyInto returns a copy of msg whose context has the deadline, the cancellation and the transaction of ctx. Other values, such as the
// trace, still come from the context of msg.
func copyInto(ctx context.Context, msg *message.Message) *message.Message {
	return copyWith(txcontext.WithValuesOf(ctx, msg.Context()), msg)
}
