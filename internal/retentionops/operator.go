// Package retentionops has the operations on retention that only the command runs, and what they share with retention.Cleaner: the
// rules that keep an event, the reasons that those rules give, and the errors.
//
//	err := retentionops.Operator{DB: db}.ForgetCleaner(ctx, name, by, false)
package retentionops

import "database/sql"

const defaultPageSize = 8192

// Operator retires topics, cleaners and archives. It takes no lease, and keeps no state.
type Operator struct {
	DB    *sql.DB
	Rules Rules

	// PageSize is the number of events that one statement counts. Zero means the default.
	PageSize int
}
