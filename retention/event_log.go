package retention

import (
	"context"
	"database/sql"
	_ "embed"
	"fmt"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

const (
	logStateSQL    = "select {{schema}}.broker() = 'postgres', {{schema}}.log_closed_at() is not null"
	unreadSinceSQL = "select nullif({{schema}}.read_until($1::text, $2::text), 'infinity')"
	nextTopicSQL   = "select min(topic) from {{schema}}.outbox_log where topic > $1::text"
)

//go:embed sql/log.sql
var logSQL string

// eventLog says whether PostgreSQL is the broker, or was until a switch.
type eventLog struct{ inUse, closed bool }

// noticeLog reads the stored broker. On the log, the cursors replace the hooks that ask Kafka.
func (p *pass) noticeLog(ctx context.Context) error {
	if err := postgres.QueryRow(ctx, p.db, p.query(logStateSQL)).Scan(&p.log.inUse, &p.log.closed); err != nil {
		return fmt.Errorf("broker: %w", err)
	}
	p.policy = p.log.applicable(p.policy)
	return nil
}

// applicable returns a policy without the checks that do not apply to the log.
func (l eventLog) applicable(p policy) policy {
	if l.inUse {
		p.Committed, p.Retained = false, false
	}
	return p
}

// aheadOfCursor returns the time of the oldest inbox row whose event a consumer's cursor may still deliver. An unread log row can
// have events that the consumer has finished since. With window, it can also repeat an earlier row.
func (p *pass) aheadOfCursor(ctx context.Context, pair readPair, window bool) (since sql.NullTime, err error) {
	err = postgres.QueryRow(ctx, p.db, p.query(unreadSinceSQL), pair.consumer, pair.topic).Scan(&since)
	if copied := p.windowBefore(since.Time); window && copied.Valid {
		since = copied
	}
	return since, err
}

// cleanLog deletes the log rows whose events are all gone. On other brokers it runs no statement, and so needs no privilege.
func (p *pass) cleanLog(ctx context.Context) error {
	if p.log == (eventLog{}) || p.cuts.outbox == nil {
		return nil
	}
	for topic := (sql.NullString{}); ; {
		err := postgres.QueryRow(ctx, p.db, p.query(nextTopicSQL), topic.String).Scan(&topic)
		if err == nil && topic.Valid {
			err = p.cleanLogOf(ctx, topic.String)
		}
		if err != nil {
			return fmt.Errorf("outbox_log: %w", err)
		}
		if !topic.Valid {
			return nil
		}
	}
}

func (p *pass) cleanLogOf(ctx context.Context, topic string) error {
	for next := (sql.NullInt64{Valid: true}); next.Valid; {
		var rows int64
		err := p.page(ctx, func(db postgres.Executor) error {
			return postgres.QueryRow(ctx, db, p.query(logSQL), topic, next.Int64, p.span, p.belowFloor(*p.cuts.outbox), p.log.closed, p.dry).Scan(&rows, &next)
		})
		if err != nil {
			return err
		}
		p.result.Deleted["outbox_log"] += rows
	}
	return nil
}
