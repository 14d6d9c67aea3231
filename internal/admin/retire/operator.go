// Package retire ends the life of a topic, a cleaner or an archive, so that retention no longer waits for it.
//
//	err := retire.Operator{DB: db}.ForgetCleaner(ctx, name, by, false)
package retire

import (
	"database/sql"

	"github.com/millrace-go/millrace/internal/retentionrule"
)

const defaultPageSize = 8192

// Operator retires topics, cleaners and archives. It takes no lease, and keeps no state.
type Operator struct {
	DB    *sql.DB
	Rules retentionrule.Rules

	// PageSize is the number of events that one statement counts. Zero means the default.
	PageSize int
}
