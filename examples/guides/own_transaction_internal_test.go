package guides

import (
	"context"
	"database/sql"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/examples/jointest"
	"github.com/millrace-go/millrace/millracetest"
)

func TestRepositoriesKeepTheirIsolationAndTheirOwnPool(t *testing.T) {
	jointest.KeepsOverlappingChanges(t, func(t *testing.T, kit *millracetest.Kit) jointest.Change {
		t.Helper()
		own := jointest.OwnPool(t, kit)
		return func(ctx context.Context, edit func(string) string) error {
			_, inHandler := event.TxFromContext(ctx)
			return InTransaction(ctx, own, sql.LevelRepeatableRead, func(ctx context.Context) error {
				assert.Equal(t, inHandler, own.Stats().InUse == 0)
				var marks string
				if err := ctx.Value(TxKey{}).(*sql.Tx).QueryRowContext(ctx, jointest.Read).Scan(&marks); err != nil {
					return err
				}
				return InTransaction(ctx, own, sql.LevelDefault, func(ctx context.Context) error {
					_, err := ctx.Value(TxKey{}).(*sql.Tx).ExecContext(ctx, jointest.Write+"$1", edit(marks))
					return err
				})
			})
		}
	})
}
