//go:build gate

package pipeline_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/offsets"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestAStaleOffsetIsReadAgainOnce(t *testing.T) {
	const staleLine = "may be from before the partition lost its end"
	for name, c := range map[string]struct {
		committed, stored int64
		restored          bool
	}{
		"equal to the commit": {committed: 10, stored: 10},
		"ahead of the commit": {committed: 0, stored: 10},
		"behind the commit":   {committed: 10, stored: 8, restored: true},
	} {
		t.Run(name, func(t *testing.T) {
			b, db, dsn := newBooks(t, 1)
			signed := func() offsets.Commit {
				c := b.commits()[b.topic][0]
				return offsets.ParseCommit(c.At, c.Metadata)
			}
			b.work(dsn, 10)
			// As after a restore: the stored offset counts records that have since been replaced.
			testkit.Exec(t, db, "delete from effect where n >= 5; delete from millrace.inbox where kafka_offset >= 5")
			testkit.Exec(t, db, "update millrace.inbox_offset set next_offset = $1", c.stored)
			old := signed()
			old.At, old.Made, old.Stored = c.committed, c.committed, c.committed
			old.Truncation = offsets.Truncation{End: 10, Incarnation: 7}
			b.commit(old.At, old.Signature())
			hold := testkit.Begin(t, db)
			testkit.Exec(t, hold, "lock millrace.inbox in share mode") // so that only the start can commit

			_, stop := b.start(dsn)

			b.await(func() bool { now := signed(); return now.Signed() && now.At == 0 && now.Truncation != old.Truncation })
			require.NoError(t, hold.Rollback())
			b.awaitEffects(db, "{[0,10)} 10")
			b.awaitCommitted()
			stop()
			b.work(dsn, 1)
			require.Equal(t, "{[0,11)} 11", b.effects(db))
			require.Equal(t, 1, strings.Count(b.errors(), staleLine))
			require.Equal(t, c.restored, strings.Contains(b.errors(), restoredLine))
		})
	}
}
