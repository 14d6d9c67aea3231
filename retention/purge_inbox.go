package retention

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/retentionrule"
)

var (
	//go:embed sql/purge_begin.sql
	purgeBeginSQL string
	//go:embed sql/consumer_forget.sql
	consumerForgetSQL string
)

// Purged is how much PurgeInbox deleted.
type Purged struct {
	AsOf       time.Time // when ages were measured, by the database's clock
	Before     time.Time // rows that took effect before this time qualified
	Rows       int64
	Duplicates int64 // entries about duplicates of those rows
	Kept       map[string]int64
	Stopped    string // as in Result
	// Left and Overruled are as in Result. With PurgeConfig.Override, no rows are left to another cleaner.
	Left, Overruled []string
}

// PurgeInbox deletes the inbox rows of events that took effect long ago, and the entries about their duplicates. It applies the
// rules of a pass with the age from config. Rows without an effect stay, including discarded and superseded ones. The audit entry
// is written first.
//
// With PurgeConfig.Override it also deletes rows whose event is still in the outbox. A pass then keeps that event as not consumed.
//
// If ctx ends, the result counts the rows deleted so far, and the next call continues. PurgeInbox can return ErrDedupWindow and
// ErrHeld.
func (c *Cleaner) PurgeInbox(ctx context.Context, config PurgeConfig, by inbox.By) (Purged, error) {
	err := config.check(c.config.Inbox)
	if !config.DryRun {
		err = errors.Join(err, by.Validate())
	}
	if err != nil {
		return Purged{}, fmt.Errorf("retention: purge: %w", err)
	}
	var before time.Time
	result, err := c.pass(ctx, passKind{dry: config.DryRun, asOf: config.AsOf}, func(p *pass, ctx context.Context) error {
		age := config.OlderThan.Milliseconds()
		times, err := p.readTimes(ctx, []int64{0, age})
		if err != nil {
			return err
		}
		p.result.AsOf, before = times[0], times[1]
		p.cuts.inbox, p.overrides = &before, config.Override
		p.policy.Inbox = max(p.policy.Inbox, age) // a cleaner whose window is below OlderThan keeps none of these rows
		parts := []part{func(p *pass, ctx context.Context) error { return p.purge(ctx, config.Override) }}
		if err := p.respectOthers(ctx, parts); err != nil || p.cuts.inbox == nil {
			return err
		}
		if !p.dry {
			_, err := postgres.Exec(ctx, p.db, p.query(purgeBeginSQL), by.Actor, by.Reason, age, p.config.Inbox.Milliseconds(), before)
			if err != nil {
				return err
			}
		}
		return p.runParts(ctx, parts)
	})
	return Purged{
		AsOf: result.AsOf, Before: before, Rows: result.Deleted["inbox"], Duplicates: result.Deleted["inbox_duplicate"], Kept: result.Kept, Stopped: result.Stopped,
		Left: result.Left, Overruled: result.Overruled,
	}, err
}

func (p *pass) purge(ctx context.Context, override bool) error {
	forever := p.config.Outbox == Forever
	return p.cleanPairs(ctx, inboxRules{
		before: *p.cuts.inbox, states: []string{"done"}, keepEvents: !forever && !override, keepUnsent: forever && !override,
		window: !override, duplicates: true, record: forever || override,
	})
}

// PurgeConfig says which rows PurgeInbox deletes.
type PurgeConfig struct {
	// OlderThan is the minimum time since an event took effect. It is required.
	OlderThan time.Duration
	// AsOf is the time at which ages are measured. A zero or future time means the current time. Pass the AsOf of a dry run to
	// delete no younger rows than it counted. See also Config.Confirm.
	AsOf time.Time
	// Override allows deleting rows younger than Config.Inbox. A duplicate of their events then takes effect again.
	Override bool
	// DryRun only counts.
	DryRun bool
}

// ErrDedupWindow means that a purge would delete rows that are still needed to recognise duplicates.
var ErrDedupWindow = errors.New("below the dedup window")

// check returns ErrDedupWindow if OlderThan is shorter than window and Override is not set. OlderThan must also be positive.
func (c PurgeConfig) check(window time.Duration) error {
	if c.OlderThan <= 0 {
		return errors.New("OlderThan is not positive")
	}
	if c.OlderThan < window && !c.Override {
		return fmt.Errorf("OlderThan %s is %w, %s", c.OlderThan, ErrDedupWindow, shown(window))
	}
	return nil
}

// Forget stops keeping events for a retired consumer, writes an audit entry and returns the number of topics affected. An empty
// topic means all its topics. If the consumer returns, only events sent after Forget are kept for it. A dry run only counts. Forget
// returns an error for an unknown consumer.
//
// A consumer in a peer is called "PEER/CONSUMER", and "PEER/*" means all consumers of that peer. See ledger.Peer.
func (c *Cleaner) Forget(ctx context.Context, consumer, topic string, by inbox.By, dryRun bool) (topics int, err error) {
	if err := by.Validate(); err != nil {
		return 0, fmt.Errorf("retention: forget: %w", err)
	}
	err = postgres.Tx{Rollback: dryRun}.Run(ctx, c.db, func(tx *sql.Tx) (err error) {
		if _, err = tx.ExecContext(ctx, c.query(consumerNoteSQL)); err == nil {
			err = tx.QueryRowContext(ctx, c.query(consumerForgetSQL), consumer, topic, by.Actor, by.Reason).Scan(&topics)
		}
		if err == nil && topics == 0 {
			err = fmt.Errorf("%w: %q", retentionrule.ErrNoConsumer, consumer)
		}
		return err
	})
	if err != nil {
		return 0, fmt.Errorf("retention: forget: %w", err)
	}
	return topics, nil
}
