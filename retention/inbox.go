package retention

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/guard"
	"github.com/millrace-go/millrace/internal/retentionrule"
)

var (
	//go:embed sql/inbox_next.sql
	inboxNextSQL string
	//go:embed sql/inbox.sql
	inboxSQL string
	//go:embed sql/inbox_replaced.sql
	inboxReplacedSQL string
	//go:embed sql/inbox_last.sql
	inboxLastSQL string
	//go:embed sql/consumer_note.sql
	consumerNoteSQL string
	//go:embed sql/duplicates.sql
	duplicatesSQL string
	//go:embed sql/audit.sql
	auditSQL string
	//go:embed sql/replays.sql
	replaysSQL string
	//go:embed sql/effects.sql
	effectsSQL string
	//go:embed sql/runs.sql
	runsSQL string
	//go:embed sql/findings.sql
	findingsSQL string
	//go:embed sql/repairs.sql
	repairsSQL string
)

const (
	inboxPairsSQL = `select consumer, topic from {{schema}}.inbox_topic order by consumer, topic`
	// consumedUntilSQL tells reconciliations that events written before a time may have lost their inbox rows.
	consumedUntilSQL = `update {{schema}}.ledger_control set consumed_until = $1::timestamptz where consumed_until is null or consumed_until < $1::timestamptz`
)

// searchedRows is how many inbox rows one search finds, before it completes the last second.
const searchedRows = 4 * defaultSpan

// usualLag is the lag that keeps no rows, so that the count of a dry run holds beside a busy consumer. A repair's margin covers it.
const usualLag = time.Minute

// unacknowledged is the time before a consumer's last event in which the broker may have missed an ack, or stored a duplicate.
const unacknowledged = time.Hour

// inboxRules decide which inbox rows are deleted.
type inboxRules struct {
	before     time.Time
	states     []string
	keepEvents bool // rows stay whose event is in the outbox
	keepUnsent bool // rows stay whose event is in the outbox and was unsent at the cut
	duplicates bool // also delete the entries about their duplicates
	window     bool // keep the rows whose records can come again: see covered, duplicatedSince and lastWork
	record     bool // record the deletion for reconciliations
}

// readPair is a consumer and a topic it reads.
type readPair struct{ consumer, topic string }

// offsets are the next offsets of a consumer's group.
type offsets struct {
	partitions []int32
	offsets    []int64
	replaced   string       // the result of inbox_replaced.sql
	copied     sql.NullTime // an unread record may be the duplicate of a row from this time on
}

// cleanInbox deletes the inbox rows that neither deduplication nor reconciliation needs.
func (p *pass) cleanInbox(ctx context.Context) error {
	if p.cuts.inbox == nil {
		return nil
	}
	forever := p.config.Outbox == Forever
	return p.cleanPairs(ctx, inboxRules{
		before: *p.cuts.inbox, states: []string{"done", "discarded", "superseded"}, keepEvents: !forever, keepUnsent: forever, record: forever, window: true,
	})
}

func (p *pass) cleanPairs(ctx context.Context, rules inboxRules) error {
	if !p.dry {
		if _, err := postgres.Exec(ctx, p.db, p.query(consumerNoteSQL)); err != nil {
			return fmt.Errorf("inbox: consumers: %w", err)
		}
	}
	pairs, err := postgres.Collect(ctx, p.db, func(r *readPair) []any { return []any{&r.consumer, &r.topic} }, p.query(inboxPairsSQL))
	if err != nil {
		return fmt.Errorf("inbox: consumers: %w", err)
	}
	var errs []error
	for _, pair := range pairs {
		err := p.cleanPair(ctx, pair, rules)
		if endsPass(ctx, err) {
			return errors.Join(append(errs, err)...)
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

func (p *pass) cleanPair(ctx context.Context, pair readPair, rules inboxRules) error {
	next := offsets{partitions: []int32{}, offsets: []int64{}, replaced: "{}"}
	if rules.window {
		expires, err := p.covered(ctx, pair.topic)
		if err == nil && expires {
			next.replaced, err = p.replaced(ctx, pair, rules.before)
		}
		if err != nil {
			return fmt.Errorf("inbox: topic %s: %w", pair.topic, err)
		}
	}
	if p.log.inUse {
		var err error
		if next.copied, err = p.aheadOfCursor(ctx, pair, rules.window); err != nil {
			return fmt.Errorf("inbox: cursor of consumer %s in %s: %w", pair.consumer, pair.topic, err)
		}
	}
	if rules.window && !p.log.inUse && !p.policy.Committed {
		var err error
		if next.copied, err = p.lastWork(ctx, pair); err != nil {
			return fmt.Errorf("inbox: last event of consumer %s in %s: %w", pair.consumer, pair.topic, err)
		}
	}
	if p.policy.Committed {
		committed, err := guard.Ask(p.logger, "Committed", func() (map[int32]int64, error) {
			return p.config.Committed(ctx, pair.consumer, pair.topic)
		})
		if err != nil {
			return fmt.Errorf("inbox: offsets of consumer %s in %s: %w", pair.consumer, pair.topic, err)
		}
		for partition, offset := range committed {
			next.partitions, next.offsets = append(next.partitions, partition), append(next.offsets, offset)
		}
		if rules.window {
			if next.copied, err = p.duplicatedSince(ctx, pair.topic, committed); err != nil {
				return fmt.Errorf("inbox: unread records of consumer %s in %s: %w", pair.consumer, pair.topic, err)
			}
		}
	}
	p.result.Deleted["inbox"] += 0 // the result also lists a count of zero
	p.result.Deleted["inbox_duplicate"] += 0
	for second := "-infinity"; ; {
		var rows pq.StringArray
		err := p.search(ctx, func(db postgres.Executor) error {
			return postgres.QueryRow(ctx, db, p.query(inboxNextSQL), pair.consumer, pair.topic, second, searchedRows, p.belowFloor(rules.before)).
				Scan(&rows, &second)
		})
		if err != nil {
			return fmt.Errorf("inbox: look: %w", err)
		}
		for some := range slices.Chunk(rows, p.span) {
			if err := p.deleteRows(ctx, pair, rules, next, some); err != nil {
				return fmt.Errorf("inbox: %w", err)
			}
		}
		if len(rows) < searchedRows {
			return nil
		}
	}
}

// deleteRows deletes the inbox rows that qualify, among those at some places in the table.
func (p *pass) deleteRows(ctx context.Context, pair readPair, rules inboxRules, next offsets, places []string) error {
	lock := "for update skip locked"
	if p.dry {
		lock = ""
	}
	var rows, duplicates int64
	var stay string
	var going, allowed pq.StringArray
	if p.only != nil {
		allowed = slices.DeleteFunc(slices.Clone(places), func(place string) bool { return !p.only.allows(place) })
	}
	err := p.page(ctx, func(db postgres.Executor) error {
		err := postgres.QueryRow(ctx, db, strings.ReplaceAll(p.query(inboxSQL), "{{lock}}", lock),
			pair.consumer, pair.topic, pq.Array(places), p.belowFloor(rules.before), pq.Array(rules.states),
			p.policy.Committed, pq.Array(next.partitions), pq.Array(next.offsets), rules.keepEvents, rules.duplicates, p.dry, rules.keepUnsent,
			next.replaced, next.copied, allowed,
		).Scan(&rows, &duplicates, &stay, &going)
		if err != nil || rows == 0 || p.dry || !rules.record {
			return err
		}
		_, err = postgres.Exec(ctx, db, p.query(consumedUntilSQL), rules.before)
		return err
	})
	if err != nil {
		return err
	}
	for _, row := range going {
		place, eventID, _ := strings.Cut(row, " ")
		p.planned.add(pair.consumer+" "+eventID, place)
	}
	p.result.Deleted["inbox"] += rows
	p.result.Deleted["inbox_duplicate"] += duplicates
	_, err = p.result.keepAll(stay)
	return err
}

// covered checks the window against the topic's current retention, which may have been raised since the start. It reports whether
// the topic is known to delete its records within the window.
func (p *pass) covered(ctx context.Context, topic string) (expires bool, err error) {
	if !p.policy.Retained {
		return false, nil
	}
	kept, err := guard.Ask(p.logger, "Retained", func() (time.Duration, error) { return p.config.Retained(ctx, topic) })
	if err != nil {
		return false, fmt.Errorf("retention of the topic: %w", err)
	}
	return kept != Forever, p.config.Window().Check(kept)
}

// duplicatedSince returns the time of the oldest inbox row whose duplicate may be among a consumer's unread records. A repair sends a duplicate
// only within the dedup window.
func (p *pass) duplicatedSince(ctx context.Context, topic string, committed map[int32]int64) (sql.NullTime, error) {
	if p.config.UnreadSince == nil {
		return sql.NullTime{}, nil
	}
	since, err := guard.Ask(p.logger, "UnreadSince", func() (time.Time, error) { return p.config.UnreadSince(ctx, topic, committed) })
	return p.windowBefore(since), err
}

// windowBefore counts the dedup window back from the time of a consumer's oldest unread event, if that is more than the usual lag.
func (p *pass) windowBefore(unread time.Time) sql.NullTime {
	return sql.NullTime{Time: unread.Add(-p.config.Inbox), Valid: !unread.IsZero() && p.result.AsOf.Sub(unread) > usualLag}
}

// lastWork returns the time from which a consumer's rows stay on a broker that cannot say what is acknowledged. A consumer that has
// stopped gets its last messages again when it returns, however late that is. Only a later event shows that the broker has their acks.
func (p *pass) lastWork(ctx context.Context, pair readPair) (sql.NullTime, error) {
	var last sql.NullTime
	err := postgres.QueryRow(ctx, p.db, p.query(inboxLastSQL), pair.consumer, pair.topic, p.config.OtherBroker).Scan(&last)
	return sql.NullTime{Time: last.Time.Add(-unacknowledged), Valid: last.Valid && p.result.AsOf.Sub(last.Time) > usualLag}, err
}

// replaced runs inbox_replaced.sql.
func (p *pass) replaced(ctx context.Context, pair readPair, before time.Time) (times string, err error) {
	err = postgres.QueryRow(ctx, p.db, p.query(inboxReplacedSQL), pair.consumer, pair.topic, before).Scan(&times)
	return times, err
}

// cleanAged cleans the tables whose rows are deleted mainly by age.
func (p *pass) cleanAged(ctx context.Context) error {
	var errs []error
	for _, t := range []struct {
		table, statement string
		before           *time.Time
		ordered          bool // sorted by age, so a page without old rows is the last
	}{
		{"inbox_duplicate", duplicatesSQL, p.cuts.duplicates, true},
		{"audit", auditSQL, p.cuts.audit, true},
		{"replay", replaysSQL, p.cuts.replays, false},
		{"external_effect", effectsSQL, p.cuts.effects, false},
		{"ledger_run", runsSQL, p.cuts.findings, false},
		{"ledger_history", findingsSQL, p.cuts.findings, false},
		{"ledger_repair", repairsSQL, p.cuts.findings, false},
	} {
		if t.before == nil {
			continue
		}
		err := p.cleanTable(ctx, t.table, p.query(t.statement), *t.before, t.ordered)
		if endsPass(ctx, err) {
			return errors.Join(append(errs, err)...)
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

func (p *pass) cleanTable(ctx context.Context, table, statement string, before time.Time, ordered bool) error {
	last := ""
	for {
		var seen, rows, stay int64
		err := p.page(ctx, func(db postgres.Executor) error {
			return postgres.QueryRow(ctx, db, statement, last, p.config.BatchSize, p.belowFloor(before), p.dry).Scan(&seen, &last, &rows, &stay)
		})
		if err != nil {
			return fmt.Errorf("%s: %w", table, err)
		}
		p.result.Deleted[table] += rows
		p.result.keep(retentionrule.KeptNotFinal, stay)
		if seen < int64(p.config.BatchSize) || ordered && rows == 0 {
			return nil
		}
	}
}
