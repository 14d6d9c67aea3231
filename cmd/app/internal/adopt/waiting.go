package adopt

import (
	"cmp"
	"context"
	"crypto/sha256"
	"database/sql"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"

	"github.com/ThreeDotsLabs/watermill/components/requeuer"
	"github.com/lib/pq"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/envelope"
)

var (
	//go:embed sql/waiting.sql
	waitingSQL string
	//go:embed sql/unsent_poison.sql
	unsentPoisonSQL string
)

// rounds has the deliveries and failures of one message, by how often Watermill's Requeuer had sent it. A requeuer deletes its rows,
// and every handler of the topic gets every copy. So only these counts show whether the old handler has ever succeeded.
// If it has, the import marks the message, so that this consumer skips a copy that was requeued for another handler.
type rounds map[int]*round

type round struct {
	handled int // records below the offsets
	// Failures that are in a poison topic, that have returned to the topic, and that wait in a table. The first two overlap.
	poisoned, returned, waiting int
}

func retries(metadata map[string]string) int {
	if n, err := strconv.Atoi(metadata[requeuer.RetriesKey]); err == nil && n > 0 {
		return n
	}
	return 0 // as for Watermill's Requeuer
}

func (r rounds) of(n int) *round {
	if r[n] == nil {
		r[n] = &round{}
	}
	return r[n]
}

// noteRecord takes a record of the consumer's topic. A copy that the old handler had given up proves a failure in the round before.
func (r rounds) noteRecord(metadata map[string]string, handled, failedBefore bool) {
	n := retries(metadata)
	if handled {
		r.of(n).handled++
	}
	if failedBefore {
		r.of(max(n-1, 0)).returned++
	}
}

// counted is false for a message that was only in a poison topic, and was at most copied back by hand.
func (r rounds) counted() bool {
	for n, in := range r {
		if n > 0 || in.waiting > 0 {
			return true
		}
	}
	return false
}

// succeeded reports whether a round has a delivery without a failure.
func (r rounds) succeeded() bool {
	for _, in := range r {
		if in.handled > max(in.poisoned, in.returned)+in.waiting {
			return true
		}
	}
	return false
}

// readTables adds the old handler's poison messages that wait in a table of watermill-sql or in the outbox. It reads them in one
// snapshot, because a requeuer can move a message from one table to another.
func (m *marking) readTables(ctx context.Context, poison map[identity]*poisoned) error {
	snapshot := postgres.Tx{Snapshot: true, ReadOnly: true, Rollback: true, Statement: postgres.NoLimit, Planning: postgres.Uncompiled}
	return snapshot.Run(ctx, m.db, func(tx *sql.Tx) error { return m.readTablesIn(ctx, tx, poison) })
}

func (m *marking) readTablesIn(ctx context.Context, tx *sql.Tx, poison map[identity]*poisoned) error {
	c, err := readCatalog(ctx, tx)
	if err != nil {
		return err
	}
	for _, s := range c.messages {
		if s, err = m.complete(c, s, rules{}); errors.Is(err, errNoOffsets) {
			s.rules.Offsets = ""
		} else if err != nil && !errors.Is(err, command.ErrConflict) { // a table of another schema's outbox can have such rows too
			return err
		}
		readable, err := mayRead(ctx, tx, s)
		if err != nil {
			return err
		}
		if !readable {
			if !m.write {
				m.report.notef("This role may not read table %s. If poison messages of this consumer wait there, repeat the import as its owner.", s.quoted)
			}
			continue
		}
		n, err := m.readWaiting(ctx, tx, poison, m.on(s, waitingSQL))
		if err != nil {
			return fmt.Errorf("poison messages in table %s: %w", s.quoted, err)
		}
		if n > 0 && !m.write {
			m.report.notef("%d poison messages of this consumer wait in table %s. "+keepRequeuer, n, s.quoted)
		}
	}
	n, err := m.readWaiting(ctx, tx, poison, m.sql(unsentSQL+unsentPoisonSQL), pq.Array([]string{}), "0")
	if n > 0 && !m.write {
		m.report.notef("%d poison messages of this consumer wait in the outbox. If they go to a poison topic, repeat the import when they are sent.", n)
	}
	return err
}

const keepRequeuer = "Keep these rows, and run their requeuer or forwarder until it has sent them all."

// readWaiting adds the rows of a query, and returns how many are the old handler's.
func (m *marking) readWaiting(ctx context.Context, tx *sql.Tx, poison map[identity]*poisoned, query string, args ...any) (n int, err error) {
	err = postgres.Each(ctx, tx, query, args, func(scan postgres.Scan) error {
		var id, destination string
		var payload, text []byte
		if err := scan(&id, &destination, &payload, &text); err != nil {
			return err
		}
		var metadata map[string]string
		if to, inner, ok := envelope.Unwrap(payload); ok && destination == "" {
			id, destination, payload, metadata = inner.UUID, to, inner.Payload, inner.Metadata
		} else if json.Unmarshal(text, &metadata) != nil {
			return nil //nolint:nilerr // Watermill's subscriber cannot read this row either
		}
		if !m.failedHere(metadata, false) {
			return nil
		}
		n++
		// A copy without an id gets one from its own record, so no mark stops it.
		if id = cmp.Or(metadata[event.IDKey], id); naming.ValidateID(id) == nil {
			p, failed := entryOf(poison, identity{id, sha256.Sum256(payload)}), retries(metadata)
			if destination == m.topics[0] { // the requeuer has counted it already
				failed = max(failed-1, 0)
			}
			p.superseded = true
			p.rounds.of(failed).waiting++
		}
		return nil
	})
	return n, err
}

// readReturned adds the requeued messages that the old consumer has not read. No table has them any more.
func (m *marking) readReturned(ctx context.Context, poison map[identity]*poisoned) error {
	_, err := m.read(ctx, m.topics[0], func(partition int32, _ int64) int64 { return m.next[partition] }, func(r *kgo.Record) error {
		if !isRequeued(r) || !m.failedHere(headers(r), false) {
			return nil
		}
		if is := identityOf(r); is.id != "" {
			entryOf(poison, is).superseded = true
		}
		return nil
	})
	return err
}
