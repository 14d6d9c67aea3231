package reconciliation

import _ "embed"

// FindingsSQL selects a page of a run's findings. Packages ledger and findings scan its columns.
//
//go:embed sql/findings.sql
var FindingsSQL string
