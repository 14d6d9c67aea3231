package reconciliation

import (
	"errors"

	"github.com/millrace-go/millrace/internal/base/kind"
	"github.com/millrace-go/millrace/internal/base/sentinel"
)

// ErrStandby means that the database is a standby. A standby's snapshot does not list the transactions in progress.
var ErrStandby = errors.New("the database is a standby: runs begin on the primary, and Replica takes the standby")

// ErrForeign means that outbox rows, receipts or inbox rows carry transaction ids that this database has not assigned yet. A
// run cannot tell whether such rows are in its snapshot.
var ErrForeign = errors.New("rows bear transaction ids of another cluster, as after a restored dump: " +
	`as the owner of Millrace's tables, run "select millrace.renew_transaction_ids()", with the name of your schema`)

// ErrReplicaBehind means that ledger.Config.Replica did not catch up within ReplicaWait.
var ErrReplicaBehind = errors.New("the replica has not replayed the run's position in time: wait for it, raise ReplicaWait, or run without Replica")

// ErrLost means that this process lost the run. Either the run was taken over or abandoned after its lease ended, or the
// database restarted.
var ErrLost = kind.Conflict.New("the run was taken over or abandoned, or the database restarted")

// ErrSum means that the counts of a run do not add up. Either rows were deleted during the run, or the ledger has a bug.
var ErrSum = errors.New("the counts do not add up")

// ErrNotIntended means that the function passed to Ledger.Intend returned without writing the operation's event.
var ErrNotIntended = errors.New("the hook has not written the event of this aggregate and version")

// ErrRepairLost means that the lease ended and another process took the repair over.
var ErrRepairLost = kind.Conflict.New("another process has taken the repair over")

// ErrRefused means that an event cannot be sent again. The repair ended at that event.
var ErrRefused = kind.Partly.New("the event cannot be sent again")

// ErrStopped means that an operator has stopped a repair or a refill. The same call continues it.
var ErrStopped = kind.Partly.New("stopped")

// ErrCancelled means that an operator has cancelled a repair or a refill. A refill has first finished each key that it had begun.
var ErrCancelled = kind.Partly.New("cancelled")

// ErrNotPast means that admin.RefillRequest.Until is in the future, by the clock of the consumer's database.
var ErrNotPast = kind.Invalid.New("the period must end in the past, or a second run would repeat its events once more")

// ErrNotFound means that a run, a finding or what a request names does not exist. Users match it with inbox.ErrNotFound.
var ErrNotFound = sentinel.New(sentinel.NotFound, "not found")
