//go:build gate

package guides

import (
	"context"
	"database/sql"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/examples/jointest"
	"github.com/millrace-go/millrace/millracetest"
)

func TestRepositoriesFindTheTransactionOfTheAttempt(t *testing.T) {
	tx, msg := new(sql.Tx), message.NewMessage("1", nil)
	msg.SetContext(event.ContextWithTx(t.Context(), tx))
	var shared any
	_, err := ShareTransaction(func(msg *message.Message) ([]*message.Message, error) {
		shared = msg.Context().Value(TxKey{})
		return nil, nil
	})(msg)
	require.NoError(t, err)
	require.Same(t, tx, shared)
	require.Nil(t, msg.Context().Value(TxKey{}))
}

func TestRepositoriesOnPGXKeepTheirIsolation(t *testing.T) {
	jointest.KeepsOverlappingChanges(t, func(t *testing.T, kit *millracetest.Kit) jointest.Change {
		t.Helper()
		own, err := pgxpool.NewWithConfig(t.Context(), kit.Pool().Config())
		require.NoError(t, err)
		t.Cleanup(own.Close)
		return func(ctx context.Context, edit func(string) string) error {
			return InPGXTransaction(ctx, kit, own, pgx.RepeatableRead, func(ctx context.Context) error {
				tx := ctx.Value(TxKey{}).(pgx.Tx)
				var marks string
				if err := tx.QueryRow(ctx, jointest.Read).Scan(&marks); err != nil {
					return err
				}
				_, err := tx.Exec(ctx, jointest.Write+"$1", edit(marks))
				return err
			})
		}
	})
}
