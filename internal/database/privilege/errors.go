package privilege

import "github.com/millrace-go/millrace/internal/base/kind"

// ErrNoRole means that a role passed to migrations.ApplyGrants does not exist.
var ErrNoRole = kind.NotFound.New("role does not exist")

// ErrUnboundRole means that migrations.ApplyGrants cannot restrict a role, because it is a superuser or has the privileges of the tables'
// owner.
var ErrUnboundRole = kind.Conflict.New("grants do not bind this role")
