package postgres

// A COMMIT first commits on the primary, and then waits for the synchronous standby. If the driver cancels that wait, PostgreSQL makes
// the transaction visible and reports success (SyncRepWaitForLSN). A failover can still lose the transaction. Two rules follow:
//
//   - Pass the result of a commit through Confirmed before you confirm or acknowledge an event. A claim or a lease must not use it:
//     its holder has to give back what it has got.
//   - Call AwaitStandby before you tell another system about an event that you have only read.

import (
	"context"
	"fmt"
)

// hasStandby is {{has_standby}}: this session's durable commits wait for a standby. Patroni changes that while sessions are open.
// A session with synchronous_commit=local has chosen not to wait, and its standby may not even exist.
const hasStandby = `(current_setting('synchronous_standby_names') <> '' and current_setting('synchronous_commit') <> 'local' and not pg_is_in_recovery())`

// Confirmed takes the result of a commit that ran under ctx. It replaces a success with an error if ctx has ended, because the driver
// may then have cancelled the wait for the standby. Treat that error like a lost answer.
func Confirmed(ctx context.Context, err error) error {
	if err == nil && ctx.Err() != nil {
		return fmt.Errorf("the context ended during COMMIT, so a synchronous standby may lack the transaction: %w", ctx.Err())
	}
	return err
}
