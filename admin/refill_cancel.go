package admin

// This file ends a cancelled refill: in the process that drives it, or in the one that cancels it if no process does.

import (
	"cmp"
	"context"
	"crypto/sha256"
	"database/sql"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/consumer/columns"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

const refillCreatedSQL = "select created_at from {{schema}}.ledger_refill where id = $1::uuid"

//go:embed sql/refill_claim.sql
var refillClaimSQL string

// finishRefill finishes the keys that a cancelled refill has begun. It does nothing if the refill is not cancelled, has ended, or has a
// process that drives it.
func (c *Client) finishRefill(ctx context.Context, id string) error {
	var (
		request RefillRequest
		encoded []byte
		stored  storedRefill
		done    int64
	)
	err := postgres.QueryRow(ctx, c.db, c.query(refillClaimSQL), id, c.config.Ledger.Lease.Milliseconds()).
		Scan(&request.Consumer, &request.Topic, &encoded, &done)
	if errors.Is(err, sql.ErrNoRows) {
		return nil
	}
	if err == nil {
		err = json.Unmarshal(encoded, &stored)
	}
	if err != nil {
		return err
	}
	request.Ranges, request.AsOf, request.New, request.Peer, request.Archive = stored.Ranges, stored.AsOf, stored.New, stored.Peer, stored.Archive
	request.Skipped, request.Type, request.NotReceived = stored.Skipped, stored.Type, stored.NotReceived
	request.Handled, request.Since, request.Until, request.EventIDs = stored.Handled, stored.Since, cmp.Or(stored.Until, stored.NamedUntil), stored.EventIDs
	if stored.Peer != "" {
		request.Consumer = strings.TrimPrefix(request.Consumer, stored.Peer+"/")
	}
	p, err := c.newRefillPlan(request)
	p.report.RefillID = id
	if err != nil {
		return errors.Join(err, p.end(ctx, done, false))
	}
	run, err := newRefillRun(ctx, p)
	if err != nil {
		return err
	}
	run.stored = stored
	run.done.Store(done)
	return run.finish(ctx)
}

// finish adds the remaining events of each key that has begun, and ends the job. Otherwise such a key would take its first event and
// then skip to the newest. It does not wait for the consumer, which may be the reason for the cancellation.
func (r *refillRun) finish(ctx context.Context) error {
	r.logger.Info("Refill is cancelled, and finishes the keys that it has begun", watermill.LogFields{"consumer": r.request.name(), "topic": r.request.Topic})
	err := r.asJob(ctx, false, func(ctx context.Context) error {
		if err := r.planAgain(ctx); err != nil {
			return err
		}
		begun, err := r.begun(ctx)
		if err != nil {
			return err
		}
		if err := r.load(ctx, begun); err != nil {
			return err
		}
		r.room = math.MaxInt
		if err := r.fill(ctx, slices.DeleteFunc(r.keys, func(k *lostKey) bool { return !begun(k.key) })); err != nil {
			return err
		}
		return r.releaseAll(ctx)
	})
	return errors.Join(err, r.end(ctx, r.done.Load(), err == nil))
}

// planAgain finds the events that are still missing. It refuses an archive that this process cannot read as the first one could.
func (r *refillRun) planAgain(ctx context.Context) error {
	if r.stored.Archive != "" {
		if _, err := os.Stat(r.stored.Archive); err != nil {
			return fmt.Errorf("cancel it where its archive can be read: %w", err)
		}
	}
	p, err := r.newRefillPlan(r.request)
	if err == nil {
		err = p.find(ctx)
	}
	if err != nil {
		return err
	}
	if p.archive != nil && len(p.archive.Damaged) > r.stored.Unread {
		return fmt.Errorf("repair its archive, or run it again: %s", strings.Join(p.archive.Damaged, "; "))
	}
	r.inbox, r.keys, r.archive, r.topic, r.order = p.inbox, p.keys, p.archive, p.topic, p.order
	return nil
}

// begun returns a function that reports whether the refill has begun a key. Events without a key can be the whole topic, so a cancel
// would stop nothing. They count only if they were handled before, because a part of them would then bring back old values.
func (r *refillRun) begun(ctx context.Context) (func(key *string) bool, error) {
	var created time.Time
	if err := postgres.QueryRow(ctx, r.db, r.query(refillCreatedSQL), r.report.RefillID).Scan(&created); err != nil {
		return nil, err
	}
	hashes, err := r.inbox.Begun(ctx, created)
	return func(key *string) bool {
		if key == nil || *key == columns.NoKey && !r.request.Handled {
			return false
		}
		hash := sha256.Sum256([]byte(*key))
		return hashes[string(hash[:])]
	}, err
}
