package inbox

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestHowASharedTransactionHasEnded(t *testing.T) {
	for name, c := range map[string]struct {
		signs endSigns
		want  batchEnd
	}{
		"a failed effect":                         {endSigns{}, rolledBack},
		"an outage":                               {endSigns{lookupFailed: true}, rolledBack},
		"a call of Rollback":                      {endSigns{hasCulprit: true}, rolledBack},
		"a shutdown in an outage":                 {endSigns{hasCulprit: true, cancelled: true, lookupFailed: true}, rolledBack},
		"a call of Commit or Rollback, unseen":    {endSigns{hasCulprit: true, lookupFailed: true}, endUnknown},
		"a call of Commit":                        {endSigns{committed: true, hasCulprit: true}, effectCommitted},
		"the statement COMMIT":                    {endSigns{committed: true, noTxAtRollback: true}, effectCommitted},
		"COMMIT and BEGIN":                        {endSigns{committed: true}, effectCommittedPart},
		"COMMIT, and queued rows that fail":       {endSigns{committed: true, noTxAtRollback: true, queuedInsertBegun: true}, effectCommittedPart},
		"a commit that was seen before an outage": {endSigns{committed: true, lookupFailed: true}, effectCommittedPart},
		"the statement ROLLBACK":                  {endSigns{noTxAtRollback: true}, effectRolledBack},
		"ROLLBACK and BEGIN":                      {endSigns{leftTx: true}, effectRolledBack},
		"ROLLBACK before an outage":               {endSigns{leftTx: true, hasCulprit: true, lookupFailed: true}, effectRolledBack},
	} {
		require.Equal(t, c.want, c.signs.ending(), name)
	}
}
