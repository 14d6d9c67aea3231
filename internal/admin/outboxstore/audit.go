package outboxstore

import (
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/operator_audit.sql
var outboxAuditSQL string

// outboxControlSQL makes the relays read parked rows and pauses again after the transaction commits.
const outboxControlSQL = `update {{schema}}.outbox_control set version = version + 1`

// Audited is an audit entry to be written.
type Audited struct {
	Subject string         `json:"subject"`
	Detail  map[string]any `json:"detail"`
}

// Audit finishes a change. It writes the audit entries and raises the control version, so that relays notice the change.
func Audit(ctx context.Context, tx *sql.Tx, schema, action string, by inbox.By, entries []Audited) error {
	list, err := json.Marshal(entries)
	if err != nil {
		return err
	}
	if _, err := tx.ExecContext(ctx, postgres.Statement(outboxAuditSQL, schema), by.Actor, "outbox."+action, by.Reason, string(list)); err != nil {
		return outboxdb.Explain(err)
	}
	return outboxdb.Explain(postgres.OnlyRow(ctx, tx, outboxControlSQL, schema, "outbox_control"))
}
