package retention

import (
	"bytes"
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/archive"
	"github.com/millrace-go/millrace/internal/process/guard"
	"github.com/millrace-go/millrace/internal/process/logkeys"
	"github.com/millrace-go/millrace/internal/retentionrule"
)

var (
	//go:embed sql/restore_check.sql
	restoreCheckSQL string
	//go:embed sql/restore.sql
	restoreSQL string
	//go:embed sql/restore_guard.sql
	restoreGuardSQL string
	//go:embed sql/restore_sequence.sql
	restoreSequenceSQL string
)

const (
	restoreAuditSQL = `insert into {{schema}}.audit (actor, action, subject, reason) values ($1::text, 'retention.restore', $3::text, $2::text)`
	// restoredUntilSQL records that events written up to a time may be restored ones. A consumer may have handled them although it has no
	// inbox row.
	restoredUntilSQL = `update {{schema}}.ledger_control set restored_until = $1::timestamptz where restored_until is null or restored_until < $1::timestamptz`
	// restoreLastSQL reads the highest position that was handed out.
	restoreLastSQL = `select coalesce(pg_sequence_last_value(pg_get_serial_sequence('{{schema}}.outbox', 'position')::regclass), 0)`
	// restoreLockSQL blocks writers while the position sequence moves past an archive's positions.
	restoreLockSQL = `lock table {{schema}}.outbox in share row exclusive mode`
	// restoreWriteSQL takes a writer's lock, which keeps the carrier as it is until the transaction ends.
	restoreWriteSQL = `lock table {{schema}}.outbox in row exclusive mode`
	// restoreHideSQL takes the outbox out of Debezium's publication, so that no restored event is sent, and says whether it was in. Other
	// transactions see no change, because restoreShowSQL undoes it before the commit. A row filter would need PostgreSQL 15.
	restoreHideSQL = `select {{schema}}.publish_outbox(false) from set_config('millrace.restoring', 'on', true)`
	restoreShowSQL = `select {{schema}}.publish_outbox(true)`
)

// RestoreConfig says what Restore brings back.
type RestoreConfig struct {
	// Schema holds the tables. The default is "millrace".
	Schema string
	// Archive is the directory; required.
	Archive string
	// Files names the files in Archive to restore. The default is every file that has a manifest.
	Files []string
	// BatchSize is how many events one transaction brings back. The default is 500.
	BatchSize int
	// LockTimeout bounds each wait for a lock. The default is 2 s.
	LockTimeout time.Duration
	// DryRun only reads and compares.
	DryRun bool
	// OnProgress is optional. Restore calls it after each batch, with the counts so far.
	OnProgress func(Restored)
	// Confirm is optional. With it, Restore first makes a dry run, and an error of Confirm ends it. It then adds only the events of that
	// dry run. A dry run calls Confirm too. Two digests are equal if they are for the same events.
	Confirm func(plan Restored, digest string) error
}

func (c *RestoreConfig) setDefaults() {
	c.Schema = cmp.Or(c.Schema, postgres.DefaultSchema)
	c.BatchSize = cmp.Or(c.BatchSize, 500)
	c.LockTimeout = cmp.Or(c.LockTimeout, 2*time.Second)
}

// Validate returns an error that names every invalid field.
func (c RestoreConfig) Validate() error {
	c.setDefaults()
	errs := []error{inbox.Config{Schema: c.Schema}.Validate()}
	if c.Archive == "" {
		errs = append(errs, errors.New("Archive is missing"))
	}
	if c.BatchSize < 0 {
		errs = append(errs, fmt.Errorf("BatchSize %d is negative", c.BatchSize))
	}
	if c.LockTimeout < 0 {
		errs = append(errs, fmt.Errorf("LockTimeout %s is negative", c.LockTimeout))
	}
	return errors.Join(errs...)
}

// Restored is what Restore brought back.
type Restored struct {
	Files   int
	Rows    int64 // events that were added
	Present int64 // events that were there already
	Erased  int64 // events that were left out because they are erased
}

// Restore puts archived events back into the outbox, with their event_id, position, payload, metadata and receipts. Discarded
// events stay discarded, and no carrier sends a restored event again. Restore skips events that are present, so you can repeat it. It
// also skips erased events, even if this copy of the archive still has their content. It writes an audit entry, and each batch is
// one transaction.
//
// Restored events keep their age. A Cleaner deletes them again after the next reconciliation, unless you raise Config.Outbox. In
// another database they may stay until the events written there earlier are old.
//
// Restore fails if an archive is damaged, if the outbox has other content in an event's place, or if a relay has not passed an event's
// position and would send it again.
func Restore(ctx context.Context, db *sql.DB, config RestoreConfig, by inbox.By) (Restored, error) {
	config.setDefaults()
	err := config.Validate()
	if !config.DryRun {
		err = errors.Join(err, by.Validate())
	}
	if db == nil {
		err = errors.Join(err, errors.New("the database is missing"))
	}
	if err != nil {
		return Restored{}, fmt.Errorf("retention: restore: %w", err)
	}
	manifests, err := archive.Manifests(config.Archive)
	if err != nil {
		return Restored{}, fmt.Errorf("retention: %w", err)
	}
	manifests, err = picked(manifests, config.Files)
	if err != nil {
		return Restored{}, fmt.Errorf("retention: restore: %w", err)
	}
	r := &restoring{db: db, config: config}
	if config.Confirm != nil {
		plan := &restoring{db: db, config: config, planned: newSelection(config.DryRun)}
		plan.config.DryRun = true
		planned, err := plan.files(ctx, manifests)
		if err == nil {
			err = guard.Call(nil, "Confirm", func() error { return config.Confirm(planned, fmt.Sprint(plan.planned.sum)) })
		}
		if config.DryRun {
			return planned, err
		}
		if err != nil {
			return Restored{}, err
		}
		r.only = plan.planned
	}
	if !config.DryRun {
		if _, err := postgres.Exec(ctx, db, r.query(restoreAuditSQL), by.Actor, by.Reason, config.Archive); err != nil {
			return Restored{}, fmt.Errorf("retention: restore: audit: %w", err)
		}
	}
	return r.files(ctx, manifests)
}

func (r *restoring) files(ctx context.Context, manifests []archive.Manifest) (Restored, error) {
	r.counted = newSelection(false)
	for _, m := range manifests {
		if err := r.file(ctx, m); err != nil {
			return r.restored, fmt.Errorf("retention: restore: %w", err)
		}
		r.restored.Files++
	}
	return r.restored, nil
}

// picked returns the manifests of the named files, or all manifests if no file is named.
func picked(manifests []archive.Manifest, files []string) ([]archive.Manifest, error) {
	if len(files) == 0 {
		return manifests, nil
	}
	var some []archive.Manifest
	for _, file := range files {
		i := slices.IndexFunc(manifests, func(m archive.Manifest) bool { return m.File == file })
		if i < 0 {
			return nil, fmt.Errorf("%w: %s has no manifest", archive.ErrDamaged, file)
		}
		some = append(some, manifests[i])
	}
	return some, nil
}

type restoring struct {
	db       *sql.DB
	config   RestoreConfig
	restored Restored
	counted  *selection // by a dry run; a batch that stayed after archiving is archived twice

	planned, only *selection // as in pass
}

// maxRestoreBytes limits the size of a batch. A batch has at least one event.
const maxRestoreBytes = 8 << 20

func (r *restoring) file(ctx context.Context, m archive.Manifest) error {
	lines, err := m.Lines(r.config.Archive)
	for err == nil && len(lines) > 0 {
		n, size := 1, len(lines[0])
		for ; n < min(len(lines), r.config.BatchSize) && size+len(lines[n]) <= maxRestoreBytes; n++ {
			size += len(lines[n])
		}
		err = r.batch(ctx, lines[:n])
		lines = lines[n:]
		if r.config.OnProgress != nil {
			guard.Hook(nil, "OnProgress", logkeys.Event{}, func() { r.config.OnProgress(r.restored) })
		}
	}
	if err != nil {
		return fmt.Errorf("%s: %w", m.File, err)
	}
	return nil
}

// wanted returns the lines that are not erased. In a dry run, it also leaves out events that were counted before.
func (r *restoring) wanted(ctx context.Context, tx *sql.Tx, lines [][]byte) (wanted [][]byte, err error) {
	ids, marked := make([]string, len(lines)), make([]bool, len(lines))
	for n, line := range lines {
		l, err := archive.Read(line)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", archive.ErrDamaged, err)
		}
		ids[n], marked[n] = l.EventID, l.Erased()
	}
	erased, err := erasedAmong(ctx, tx, r.config.Schema, ids)
	if err != nil {
		return nil, err
	}
	for n, id := range ids {
		switch {
		case marked[n] || erased[id]:
			r.restored.Erased++
		case r.config.DryRun && r.counted.allows(id), !r.only.allows(id): // the plan has found the latter present
			r.restored.Present++
		default:
			wanted = append(wanted, lines[n])
			if r.config.DryRun {
				r.counted.add(id, id)
			}
		}
	}
	return wanted, nil
}

func (r *restoring) batch(ctx context.Context, lines [][]byte) error {
	limited := postgres.Tx{
		Idle: postgres.SettleTimeout, Lock: r.config.LockTimeout, Statement: 6 * postgres.SettleTimeout,
		Durable: true, Planning: retentionrule.RowByRow, Rollback: r.config.DryRun,
	}
	var rows int64
	err := limited.Run(ctx, r.db, func(tx *sql.Tx) (err error) {
		if lines, err = r.wanted(ctx, tx, lines); err != nil || len(lines) == 0 {
			return err
		}
		records := "[" + string(bytes.Join(lines, []byte(","))) + "]"
		var missing pq.StringArray
		var different string
		if err := tx.QueryRowContext(ctx, r.query(restoreCheckSQL), records).Scan(&missing, &different); err != nil {
			return fmt.Errorf("compare: %w", err)
		}
		if different != "" {
			return fmt.Errorf("event %s: %w", different, retentionrule.ErrDifferent)
		}
		if r.config.DryRun {
			for _, id := range missing {
				r.planned.add(id, id)
			}
			rows = int64(len(missing))
			return nil
		}
		rows, err = r.add(ctx, tx, lines, records)
		return err
	})
	if err != nil {
		return err
	}
	r.restored.Rows, r.restored.Present = r.restored.Rows+rows, r.restored.Present+int64(len(lines))-rows
	return nil
}

// add inserts the missing events. It fails if a relay would treat them as unsent.
func (r *restoring) add(ctx context.Context, tx *sql.Tx, lines [][]byte, records string) (int64, error) {
	var highestOfAll int64
	var latest time.Time
	for _, line := range lines {
		e, err := decodeEvent(line)
		if err != nil {
			return 0, fmt.Errorf("%w: %w", archive.ErrDamaged, err)
		}
		highestOfAll = max(highestOfAll, e.Position)
		if e.CreatedAt.After(latest) {
			latest = e.CreatedAt
		}
	}
	// Take the locks in the same order as a cleaner. This row is updated below.
	if err := postgres.OnlyRow(ctx, tx, controlLockSQL, r.config.Schema, "ledger_control"); err != nil {
		return 0, fmt.Errorf("lock: %w", err)
	}
	if err := r.advanceSequence(ctx, tx, highestOfAll); err != nil {
		return 0, err
	}
	show, err := r.hide(ctx, tx)
	if err != nil {
		return 0, fmt.Errorf("hide from Debezium: %w", err)
	}
	type added struct {
		shard         int16
		topic         string
		highest, rows int64
	}
	places, err := postgres.Collect(ctx, tx, func(a *added) []any { return []any{&a.shard, &a.topic, &a.highest, &a.rows} },
		r.query(restoreSQL), records)
	if err != nil {
		if postgres.State(err) == postgres.UniqueViolation { // a position, or a version of an aggregate
			return 0, fmt.Errorf("%w: %w", retentionrule.ErrDifferent, err)
		}
		return 0, fmt.Errorf("insert: %w", err)
	}
	// Without this time, a refill would assume that consumers never had these events.
	if _, err := tx.ExecContext(ctx, r.query(restoredUntilSQL), latest.Add(time.Millisecond)); err != nil {
		return 0, fmt.Errorf("mark: %w", err)
	}
	var rows int64
	var shards []int16
	var topics []string
	var highest []int64
	for _, a := range places {
		rows += a.rows
		shards, topics, highest = append(shards, a.shard), append(topics, a.topic), append(highest, a.highest)
	}
	type unpassed struct{ shard, position, reached int64 }
	ahead, err := postgres.Collect(ctx, tx, func(u *unpassed) []any { return []any{&u.shard, &u.position, &u.reached} },
		r.query(restoreGuardSQL), pq.Array(shards), pq.Array(topics), pq.Array(highest))
	if err != nil {
		return 0, fmt.Errorf("guard: %w", err)
	}
	if len(ahead) > 0 {
		u := ahead[0]
		return 0, fmt.Errorf("%w: shard %d is known to be at position %d, but an archived event has position %d; stop the relays, or wait until they pass it",
			retentionrule.ErrUnpassed, u.shard, u.reached, u.position)
	}
	return rows, show()
}

// hide keeps the transaction's inserts from Debezium. Call show after them.
func (r *restoring) hide(ctx context.Context, tx *sql.Tx) (show func() error, err error) {
	if _, err := tx.ExecContext(ctx, r.query(restoreWriteSQL)); err != nil {
		return nil, err
	}
	var published bool
	err = tx.QueryRowContext(ctx, r.query(restoreHideSQL)).Scan(&published)
	return func() (err error) {
		if published {
			_, err = tx.ExecContext(ctx, r.query(restoreShowSQL))
		}
		return err
	}, err
}

// advanceSequence moves the position sequence past the archive's positions, which may come from another database.
func (r *restoring) advanceSequence(ctx context.Context, tx *sql.Tx, highest int64) error {
	var last int64
	if err := tx.QueryRowContext(ctx, r.query(restoreLastSQL)).Scan(&last); err != nil {
		return fmt.Errorf("positions: %w", err)
	}
	if highest <= last {
		return nil
	}
	if _, err := tx.ExecContext(ctx, r.query(restoreLockSQL)); err != nil {
		return fmt.Errorf("positions: %w", err)
	}
	if _, err := tx.ExecContext(ctx, r.query(restoreSequenceSQL), highest); err != nil {
		return fmt.Errorf("positions: %w", err)
	}
	return nil
}

func (r *restoring) query(statement string) string {
	return postgres.Statement(statement, r.config.Schema)
}
