// Package claim moves the end of the claim on a parked event. The inbox's subscriber shortens it after a nack, and a delivery
// extends it during a call.
package claim

import _ "embed"

// EndSQL sets the end of a claim. Its header has the parameters.
//
//go:embed sql/end.sql
var EndSQL string
