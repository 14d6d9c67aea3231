package adopt

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/internal/admin/health"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/envelope"
)

const (
	// somePendingSQL reads enough rows to recognise a forwarder's table. Counting then needs no payloads.
	somePendingSQL  = `select {{payload}} from {{table}} m where {{pending}} limit 10`
	countPendingSQL = `select count(*) from (select from {{table}} m where {{pending}} limit $1::bigint) m`
)

// Backlogs counts the unsent rows in the forwarders' tables of a database. It leaves out a table that was imported into another
// schema. unknown names each table of watermill-sql that it could not examine, with the reason.
func Backlogs(ctx context.Context, db *sql.DB, schema string, limits health.ForwarderLimits) (found []health.ForwarderBacklog, unknown []string, err error) {
	j := &job{db: db, config: config.Config{Schema: schema}}
	c, err := readCatalog(ctx, db)
	if err != nil {
		return nil, nil, err
	}
	for _, s := range c.messages {
		rows, obstacle, err := j.backlog(ctx, c, s, limits)
		switch {
		case err != nil:
			return nil, nil, fmt.Errorf("table %s: %w", s.quoted, err)
		case obstacle != "":
			unknown = append(unknown, s.quoted+" ("+obstacle+")")
		case rows > 0:
			found = append(found, health.ForwarderBacklog{Table: s.quoted, Rows: rows})
		}
	}
	return found, unknown, nil
}

// backlog returns the unsent rows of one table, or the obstacle to counting them. A plain table has none.
func (j *job) backlog(ctx context.Context, c catalog, s source, limits health.ForwarderLimits) (rows int64, obstacle string, err error) {
	s, err = j.complete(c, s, rules{})
	switch {
	case errors.Is(err, command.ErrConflict), s.rules.PlainTopic != "":
		return 0, "", nil
	case errors.Is(err, errNoOffsets) && (s.adopted() || c.hasCustomOffsets()):
		return 0, "its offsets table is unknown", nil
	case errors.Is(err, errNoOffsets):
		s.rules.Offsets = ""
	case err != nil:
		return 0, "", err
	}
	readable, err := mayRead(ctx, j.db, s)
	if err != nil {
		return 0, "", err
	}
	if !readable {
		return 0, "this role may not read it", nil
	}
	err = postgres.Tx{ReadOnly: true, Statement: limits.Time, Lock: postgres.NoLimit}.Run(ctx, j.db, func(tx *sql.Tx) (err error) {
		rows, err = j.countEnvelopes(ctx, tx, s, limits.Rows)
		return err
	})
	if postgres.State(err) == postgres.QueryCanceled && ctx.Err() == nil {
		return 0, "no answer within " + limits.Time.String(), nil
	}
	return rows, "", err
}

// countEnvelopes counts the pending rows if the table is a forwarder's.
func (j *job) countEnvelopes(ctx context.Context, tx *sql.Tx, s source, limit int64) (rows int64, err error) {
	statement := func(template string) string {
		if s.lacksOffsets() { // no forwarder has ever started
			template = strings.ReplaceAll(template, "{{pending}}", "true")
		}
		return j.on(s, template)
	}
	if s.name != forwarderTable && !s.adopted() {
		payloads, err := postgres.Collect(ctx, tx, func(p *[]byte) []any { return []any{p} }, statement(somePendingSQL))
		if err != nil || !slices.ContainsFunc(payloads, isEnvelope) {
			return 0, err
		}
	}
	err = tx.QueryRowContext(ctx, statement(countPendingSQL), limit).Scan(&rows)
	return rows, err
}

func isEnvelope(payload []byte) bool {
	_, _, ok := envelope.Unwrap(payload)
	return ok
}
