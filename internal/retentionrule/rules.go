// Package retentionrule has the rules that keep an event, the reasons that those rules give, and the errors of retention.
// A Cleaner and an operator's tools share them.
package retentionrule

import (
	"cmp"
	_ "embed"
	"strconv"
	"strings"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// RowByRow is for rows that are looked up one by one. Scanning a small table for each would be most of the cost.
const RowByRow = postgres.Uncompiled | postgres.NoSeqScan

// UntimedTx lifts the role's time limits, because a page that exceeds them would stop every pass at the same place.
var UntimedTx = postgres.Tx{Statement: postgres.NoLimit, Durable: true, Planning: RowByRow}

// DefaultOutbox is the default of retention.Config.Outbox.
const DefaultOutbox = 14 * 24 * time.Hour

//go:embed sql/outbox_verdict.sql
var outboxVerdictSQL string

// Rules has the fields of a valid retention.Config that decide which events stay, whatever their age.
type Rules struct {
	Schema         string
	OtherBroker    bool
	Peers, Readers []string
}

// Query fills in the placeholders of a statement.
func (r Rules) Query(statement string) string {
	statement = strings.ReplaceAll(statement, "{{other_broker}}", strconv.FormatBool(r.OtherBroker))
	return strings.ReplaceAll(postgres.Statement(statement, cmp.Or(r.Schema, postgres.DefaultSchema)), "{{witnesses}}", r.witnesses())
}

// Judging puts a page and a continuation around outbox_verdict.sql.
func (r Rules) Judging(page, statement string) string {
	return r.Query(strings.Replace(outboxVerdictSQL, "{{page}}", page, 1) + statement)
}

// witnesses returns SQL for the JSON that a run's plan contains if the run was given all peers and readers.
func (r Rules) witnesses() string {
	var names []string
	for _, peer := range r.Peers {
		names = append(names, pq.QuoteLiteral("peer:"+peer))
	}
	for _, reader := range r.Readers {
		names = append(names, pq.QuoteLiteral("group:"+reader))
	}
	return "to_jsonb(array[" + strings.Join(names, ", ") + "]::text[])"
}
