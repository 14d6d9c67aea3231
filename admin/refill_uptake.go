package admin

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/prose"
	"github.com/millrace-go/millrace/internal/transport/ask"
)

const (
	// uptakePatience is how long a running consumer may leave due events unclaimed.
	uptakePatience = 20 * time.Second
	uptakePoll     = time.Second
	membersTimeout = 5 * time.Second
)

var (
	//go:embed sql/refill_since.sql
	refillSinceSQL string
	//go:embed sql/refill_uptake.sql
	refillUptakeSQL string
	//go:embed sql/refill_withdraw.sql
	refillWithdrawSQL string
)

var errNoUptake = errors.New("the consumer runs, but does not read its inbox")

// uptake is what a refill knows about whether an undeclared consumer reads its inbox. If the consumer does not, each refilled event
// blocks its key for ever, and the key's next record can stop a whole partition.
type uptake struct {
	doubted      bool
	began        time.Time // of the refill, by the database's clock
	ignoredSince time.Time // by the same clock; zero unless the running consumer leaves due events unclaimed
	nextLook     time.Time
}

// doubtUptake decides whether the refill watches its consumer. A refill that replaces rows cannot be taken back.
func (r *refillRun) doubtUptake(ctx context.Context) error {
	if r.traits.Declared || r.inbox.Peer || r.request.replacesRows() || len(r.config.Ledger.Connection.Brokers) == 0 {
		return nil
	}
	var continues bool
	err := postgres.QueryRow(ctx, r.db, r.query(refillSinceSQL), r.request.Consumer, r.request.Topic).Scan(&r.uptake.began, &continues)
	r.uptake.doubted = continues || r.report.Found > 0
	return err
}

// awaitUptake waits while the running consumer ignores its inbox. It returns errNoUptake if that lasts.
func (r *refillRun) awaitUptake(ctx context.Context) error {
	for r.uptake.nextLook = time.Now(); ; {
		if err := r.checkUptake(ctx); err != nil || r.uptake.ignoredSince.IsZero() {
			return err
		}
		if err := r.lease.Wait(ctx, refillPoll); err != nil {
			return err
		}
	}
}

// checkUptake returns errNoUptake once the running consumer has ignored its inbox for uptakePatience.
func (r *refillRun) checkUptake(ctx context.Context) error {
	u := &r.uptake
	if !u.doubted || time.Now().Before(u.nextLook) {
		return nil
	}
	u.nextLook = time.Now().Add(uptakePoll)
	var seen struct {
		Now              time.Time
		Claimed, Offered bool
	}
	if err := r.fromPrimary(ctx, &seen, refillUptakeSQL, r.request.Consumer, r.request.Topic, u.began); err != nil {
		return err
	}
	traits, err := r.inbox.Traits(ctx) // the consumer of a rebuild may have started only now
	if err != nil {
		return err
	}
	if seen.Claimed || traits.Declared {
		u.doubted = false
		r.report.Warnings = slices.DeleteFunc(r.report.Warnings, func(w string) bool { return w == roster.MayNotRead(r.request.Consumer) })
	}
	ignored := false
	if u.doubted && seen.Offered {
		if ignored, err = r.hasMembers(ctx, r.request.Consumer); err != nil && ctx.Err() == nil {
			r.warn("Kafka has not said whether consumer %s runs: %v", r.request.Consumer, err)
			u.doubted = false
		}
	}
	switch {
	case !ignored:
		u.ignoredSince = time.Time{}
	case u.ignoredSince.IsZero():
		u.ignoredSince = seen.Now
	case seen.Now.Sub(u.ignoredSince) >= uptakePatience:
		return errNoUptake
	}
	return ctx.Err()
}

func (c *Client) hasMembers(ctx context.Context, group string) (bool, error) {
	client, err := c.config.Ledger.Connection.NewClient(c.logger)
	if err != nil {
		return false, err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, membersTimeout)
	defer cancel()
	groups, err := ask.Kafka(client).DescribeGroups(ctx, group)
	if err = errors.Join(err, groups[group].Err); err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return false, err
	}
	return len(groups[group].Members) > 0, nil
}

// withdraw takes the refill back after errNoUptake, and returns the error for the operator.
func (r *refillRun) withdraw(ctx context.Context) error {
	reason := fmt.Errorf("%w: %s has claimed no event for %s", errNoUptake, r.request.Consumer, uptakePatience)
	var events int64
	err := postgres.QueryRow(ctx, r.db, r.query(refillWithdrawSQL), r.request.Consumer, r.request.Topic, r.uptake.began,
		r.report.RefillID, r.request.by.Actor, errNoUptake.Error()).Scan(&events)
	if err != nil {
		return fmt.Errorf("%w. The refilled events still block their keys: check migrations and grants, and refill again: %w", reason, err)
	}
	if events == 0 {
		return fmt.Errorf("%w. The refill has removed none of its events, because the consumer may have claimed one just now. "+
			"Check with millrace lag that it handles them, and refill again to add the rest", reason)
	}
	r.report.Refilled = max(r.report.Refilled-events, 0)
	r.done.Store(max(r.done.Load()-events, 0))
	return fmt.Errorf("%w. The refill has removed its %s and freed their keys. Give the handler the pipeline's Subscriber, or add an inbox.Subscriber, "+
		"and refill again. If the events are in a poison topic, requeue them from there instead", reason, prose.Count(events, "event"))
}
