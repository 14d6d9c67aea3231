package pgxtx_test

import (
	"context"
	"reflect"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
)

// pgx adds methods to its interfaces in minor releases. A type that embeds none of them would then stop compiling.
func TestWhatAHandlerGetsEmbedsTheInterfacesOfPgx(t *testing.T) {
	t.Parallel()
	embedded := func(value any, name string) any {
		wrapper := reflect.Indirect(reflect.ValueOf(value))
		field, _ := wrapper.Type().FieldByName(name)
		require.True(t, field.Anonymous, name)
		require.False(t, wrapper.FieldByName(name).IsNil(), name)
		return wrapper.FieldByName(name).Interface()
	}
	require.NoError(t, newShop(t).handle("a", func(ctx context.Context, tx pgx.Tx) error {
		savepoint, err := tx.Begin(ctx)
		require.NoError(t, err)
		for _, level := range []pgx.Tx{tx, savepoint} {
			require.ErrorIs(t, embedded(level, "Tx").(pgx.Tx).Commit(ctx), pgx.ErrTxClosed, "an unknown method must not reach the connection")
		}
		row := tx.QueryRow(ctx, "select")
		embedded(row, "Row")
		require.NoError(t, row.Scan())
		results := tx.SendBatch(ctx, &pgx.Batch{})
		embedded(results, "BatchResults")
		return results.Close()
	}))
}
