package inbox

import (
	"github.com/millrace-go/millrace/internal/consumer/claim"
	"github.com/millrace-go/millrace/internal/consumer/failure"
)

// NotCommitted returns what Once returns after this error of COMMIT.
func NotCommitted(err error) error { return failure.Judge(notCommitted(err)).Explain(commitError(err)) }

// Statements has the statements whose plans are tested, and that have no file in sql.
var Statements = map[string]string{"known": knownSQL, "lock_key": lockKeySQL, "unclaim": claim.EndSQL}
