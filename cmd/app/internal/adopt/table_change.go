package adopt

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/lib/pq"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/internal/database/eventlog"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	//go:embed sql/copy.sql
	copySQL string
	//go:embed sql/take.sql
	takeSQL string
	//go:embed sql/history.sql
	historySQL string
	//go:embed sql/unsent.sql
	unsentSQL string
	//go:embed sql/unsent_counts.sql
	unsentCountsSQL string
	//go:embed sql/give_back.sql
	giveBackSQL string
	//go:embed sql/message.sql
	messageSQL string
)

const (
	// copiedTableSQL creates the table in which copy.sql lists the rows that it has read, for take.sql.
	copiedTableSQL = `create temporary table adopt_copied ("offset" bigint primary key, topic text, problem text, event_id text collate "C") on commit drop`
	carrierSQL     = `select exists (select from {{schema}}.outbox_carrier where carrier = 'debezium')`
)

// endsTimeout limits the one question to Kafka that is asked while writers wait.
const endsTimeout = 5 * time.Second

func (j *job) importTable(ctx context.Context) error {
	c, s, err := j.namedTable(ctx)
	if err != nil {
		return err
	}
	if s, err = j.complete(c, s, j.rules); err != nil {
		return err
	}
	if j.rules.Keys != nil && !slices.Equal(j.rules.Keys, s.rules.Keys) || j.rules.PlainTopic != "" && j.rules.PlainTopic != s.rules.PlainTopic {
		return fmt.Errorf("%w: table %s was imported with %s: roll back before you change --key or --plain-topic", command.ErrConflict, s.quoted, s.rules)
	}
	s.rules.AllowKeyChange = s.rules.AllowKeyChange || j.rules.AllowKeyChange
	topics, err := j.examine(ctx, s)
	if err != nil {
		return err
	}
	j.noteUnchecked(uncheckedOfImport)
	relays, err := j.relays(ctx, j.db)
	if err != nil {
		return err
	}
	if len(relays) == 0 {
		j.report.notef("%s", j.noRelay())
	}
	if ok, err := j.proceed(); !ok {
		return err
	}
	if err := j.handOver(ctx, s, topics); err != nil {
		return err
	}
	j.report.Tables[0].Adopted = true
	if s.fires && j.report.Changed == 0 {
		j.report.notef("Table %s was imported already, so no row was moved.", s.quoted)
	} else {
		j.report.notef("Inserts into %s go to the outbox. You can deploy code that writes to the outbox directly.", s.quoted)
	}
	return nil
}

// handOver is one transaction, so a kill leaves either the old forwarder or the relay in charge of every row. It copies the backlog
// before it locks the table, and corrects the copy under the lock. No relay sees a copy before the commit.
func (j *job) handOver(ctx context.Context, s source, topics []string) error {
	var locked time.Time
	err := j.inChange(ctx, s, func(tx *sql.Tx) error {
		j.app.Progress().Doing("copying pending rows")
		if err := j.createFunctions(ctx, tx); err != nil {
			return err
		}
		if _, err := tx.ExecContext(ctx, j.sql(copiedTableSQL)); err != nil {
			return err
		}
		if _, err := tx.ExecContext(ctx, j.on(s, copySQL), s.rules.String()); err != nil {
			return err
		}
		if _, err := tx.ExecContext(ctx, "analyze pg_temp.adopt_copied"); err != nil {
			return err
		}
		if j.alone() { // the import has checked nothing in Kafka, so no relay may send these rows there
			if err := eventlog.Require(ctx, tx, j.config.Schema, true); err != nil {
				return err
			}
		}
		mode, err := j.importMode(ctx, tx, s)
		if err != nil {
			return err
		}
		if err := j.lock(ctx, tx, s, mode); err != nil {
			return err
		}
		locked = time.Now()
		if err := j.requireLevelGroups(ctx, tx, s); err != nil {
			return err
		}
		if _, err := tx.ExecContext(ctx, j.on(s, copySQL), s.rules.String()); err != nil {
			return err
		}
		if err := j.withdrawReturned(ctx, tx, s, topics); err != nil {
			return err
		}
		var problem string
		var copied []string
		if err := tx.QueryRowContext(ctx, j.on(s, takeSQL)).Scan(&j.report.Changed, &problem, pq.Array(&copied)); err != nil {
			return err
		}
		if problem != "" {
			return fmt.Errorf("%w, and nothing was changed: table %s, %s", command.ErrTrouble, s.quoted, problem)
		}
		if err := j.fence(ctx, tx, s); err != nil {
			return err
		}
		if _, err := tx.ExecContext(ctx, j.trigger(s)); err != nil {
			return err
		}
		topics = union(topics, copied)
		if err := j.noteHistory(ctx, tx, topics, !s.fires); err != nil {
			return err
		}
		return j.audit(ctx, tx, actionImport, s.quoted, map[string]any{"rules": s.rules, "topics": topics})
	})
	if err == nil {
		j.report.LockedMS = time.Since(locked).Milliseconds()
	}
	return err
}

// trigger returns the statement after which the table has an active trigger.
func (j *job) trigger(s source) string {
	if s.adopted() {
		return j.on(s, "alter table {{table}} enable trigger millrace_adopt")
	}
	return j.on(s, "create trigger millrace_adopt before insert on {{table}} for each row execute function {{schema}}.adopt_redirect") +
		"(" + pq.QuoteLiteral(s.rules.String()) + ")"
}

// noteHistory stores where the old forwarder's records end. A repeated import adds topics but raises no offset, because that would
// hide foreign records from reconciliation.
func (j *job) noteHistory(ctx context.Context, tx *sql.Tx, topics []string, raise bool) error {
	if len(topics) == 0 || !j.onKafka() {
		return nil
	}
	asking, cancel := context.WithTimeout(ctx, endsTimeout)
	defer cancel()
	ends, err := j.admin.ListEndOffsets(asking, topics...)
	var names []string
	var partitions, offsets []int64
	ends.Each(func(o kadm.ListedOffset) {
		if o.Err == nil {
			names, partitions, offsets = append(names, o.Topic), append(partitions, int64(o.Partition)), append(offsets, o.Offset)
		} else if !errors.Is(o.Err, kerr.UnknownTopicOrPartition) {
			err = o.Err
		}
	})
	if err != nil {
		return fmt.Errorf("ends of the topics %v: %w", topics, err)
	}
	_, err = tx.ExecContext(ctx, j.sql(historySQL), pq.Array(names), pq.Array(partitions), pq.Array(offsets), raise)
	return err
}

func (j *job) rollBackTable(ctx context.Context) error {
	c, s, err := j.namedTable(ctx)
	if err != nil {
		return err
	}
	last, found, err := j.lastImport(ctx, s)
	if err != nil {
		return err
	}
	if !found && !s.adopted() {
		return fmt.Errorf("%w: table %s was never imported", command.ErrNotFound, s.quoted)
	}
	if s, err = j.complete(c, s, last.Rules); err != nil {
		return err
	}
	topics := s.rules.topics()
	if topics == nil && len(j.topics) > 0 {
		topics = union(j.topics, last.Topics) // an event left behind would be overtaken by the table's next rows
	}
	if topics == nil && j.sharesOutbox(c, s) {
		return command.Usage(fmt.Errorf("several tables write to this outbox: name all topics of %s with --topic", s.quoted))
	}
	from, err := j.examineUnsent(ctx, j.db, topics, "0")
	if err != nil {
		return err
	}
	if err := j.examineReaders(ctx, j.db, s, topics, last.Topics); err != nil {
		return err
	}
	if err := j.examineRolledBack(ctx, c, s, last.Topics); err != nil {
		return err
	}
	if err := j.noteLeftInInbox(ctx, topics); err != nil {
		return err
	}
	j.noteUnchecked("that the broker has kept the events that the relay has sent. Only unsent events return to the table")
	if err := j.noteReturningGroups(ctx, s); err != nil {
		return err
	}
	if ok, err := j.proceed(); !ok {
		return err
	}
	return j.handBack(ctx, s, topics, last.Topics, from)
}

// sharesOutbox reports whether another table's trigger writes to the outbox.
func (j *job) sharesOutbox(c catalog, s source) bool {
	return slices.ContainsFunc(c.messages, func(other source) bool { return other.home == j.config.Schema && other.quoted != s.quoted })
}

// examineUnsent counts the unsent events from a transaction id on. It returns the id from which to look the next time, so the
// whole outbox is not read while writers wait.
func (j *job) examineUnsent(ctx context.Context, on postgres.Querier, topics []string, from string) (string, error) {
	var stopped int64
	err := postgres.QueryRow(ctx, on, j.sql(unsentSQL+unsentCountsSQL), pq.Array(topics), from).Scan(&j.report.Pending, &j.report.Scheduled, &stopped, &from)
	if err != nil {
		return "", err
	}
	if stopped > 0 {
		j.report.problemf(`%d events are paused or quarantined, and the old forwarder would send them. Use "millrace outbox resume", "retry" or "discard" first.`, stopped)
	}
	var debezium bool
	if err := postgres.QueryRow(ctx, on, j.sql(carrierSQL)).Scan(&debezium); err != nil {
		return "", err
	}
	if debezium {
		j.report.problemf(`Debezium is the carrier, and would send the same events. Run "millrace carrier switch relay" first.`)
		return from, nil
	}
	relays, err := j.relays(ctx, on)
	if len(relays) > 0 {
		j.report.problemf("The relays %q are running and could send the same events. Stop them first; a killed relay counts until its lease ends.", relays)
	}
	return from, err
}

// handBack is one transaction, like handOver.
func (j *job) handBack(ctx context.Context, s source, topics, imported []string, from string) error {
	var locked time.Time
	err := j.inChange(ctx, s, func(tx *sql.Tx) (err error) {
		// No relay can register or renew its lease under this lock.
		if _, err := tx.ExecContext(ctx, j.sql("lock table {{schema}}.outbox_relay in share mode")); err != nil {
			return err
		}
		if err := j.lock(ctx, tx, s, "access exclusive"); err != nil { // DROP TRIGGER needs this mode
			return err
		}
		locked = time.Now()
		if _, err := j.examineUnsent(ctx, tx, topics, from); err != nil || len(j.report.Problems) > 0 {
			return err
		}
		if err := j.examineReaders(ctx, tx, s, topics, imported); err != nil || len(j.report.Problems) > 0 { // a relay may have run meanwhile
			return err
		}
		if _, err := tx.ExecContext(ctx, j.on(s, "drop trigger if exists millrace_adopt on {{table}}")); err != nil {
			return err
		}
		j.report.Changed, err = postgres.Affected(tx.ExecContext(ctx, j.on(s, unsentSQL+giveBackSQL), pq.Array(topics), from, s.rules.PlainTopic != ""))
		if err != nil {
			return fmt.Errorf("move unsent events to %s: %w", s.quoted, err)
		}
		c, err := readCatalog(ctx, tx)
		if err == nil && !j.sharesOutbox(c, s) {
			_, err = tx.ExecContext(ctx, j.sql("drop function if exists {{schema}}.adopt_redirect, {{schema}}.adopt_write, {{schema}}.adopt_read"))
		}
		if err != nil {
			return err
		}
		return j.audit(ctx, tx, actionRollback, s.quoted, map[string]any{"topics": topics})
	})
	if err != nil || len(j.report.Problems) > 0 {
		return err
	}
	j.report.LockedMS = time.Since(locked).Milliseconds()
	readers := "forwarder"
	if s.rules.PlainTopic != "" {
		readers = "subscribers"
	}
	j.report.notef("Table %s is rolled back, and %d events were moved to it. Start the old %s.", s.quoted, j.report.Changed, readers)
	return nil
}
