package handlers_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

const createView = `create table order_view (tenant text, order_id text, status text, status_version bigint, note text,
	note_version bigint, effects bigint not null default 0, primary key (tenant, order_id))`

var (
	status = handlers.Projection{Schema: "public", Table: "order_view", Key: []string{"tenant", "order_id"}, Version: "status_version"}
	note   = handlers.Projection{Table: "order_view", Key: []string{"tenant", "order_id"}, Version: "note_version"}
	key    = []any{"acme", "4711"}
)

func setStatus(value string) func(ctx context.Context, tx *sql.Tx) error {
	return func(ctx context.Context, tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, "update order_view set status = $1 where tenant = 'acme' and order_id = '4711'", value)
		return err
	}
}

func TestALateVersionNeverOverwritesANewerOneAndItsOtherEffectsStillRun(t *testing.T) {
	t.Parallel()
	drivers(t, func(t *testing.T, db *sql.DB) {
		testkit.Exec(t, db, createView)
		handle := handlers.Raw(func(ctx context.Context, tx *sql.Tx, msg *message.Message) error {
			e, err := event.Parse(msg)
			if err != nil {
				return err
			}
			if _, err := status.Apply(ctx, tx, key, e.AggregateVersion, setStatus("by "+e.ID)); err != nil {
				return err
			}
			_, err = tx.ExecContext(ctx, "update order_view set effects = effects + 1")
			return err
		})
		require.NoError(t, deliver(db, handle, paid("v2", 2)))
		require.NoError(t, deliver(db, handle, paid("v1", 1)), "late")
		require.NoError(t, deliver(db, handle, paid("v1", 1)), "late and a duplicate")
		require.Equal(t, "by v2", testkit.Scan[string](t, db, "select status from order_view"))
		require.Equal(t, 2, testkit.Scan[int](t, db, "select status_version from order_view"))
		require.Equal(t, 2, testkit.Scan[int](t, db, "select effects from order_view"))
		require.NoError(t, deliver(db, handle, paid("v3", 3)))
		require.Equal(t, "by v3", testkit.Scan[string](t, db, "select status from order_view"))
	})
}

func TestGroupsOfFieldsAreConditionalByThemselves(t *testing.T) {
	t.Parallel()
	drivers(t, func(t *testing.T, db *sql.DB) {
		testkit.Exec(t, db, createView)
		apply := func(p handlers.Projection, version int64, statement string) (applied bool) {
			require.NoError(t, commit(db, func(ctx context.Context, tx *sql.Tx) (err error) {
				applied, err = p.Apply(ctx, tx, key, version, func(ctx context.Context, tx *sql.Tx) error {
					_, err := tx.ExecContext(ctx, statement)
					return err
				})
				return err
			}))
			return applied
		}
		require.True(t, apply(status, 3, "update order_view set status = 'paid'"))
		require.True(t, apply(note, 2, "update order_view set note = 'fragile'"), "2 is late for the status alone")
		require.False(t, apply(status, 3, "update order_view set status = 'again'"), "the same version is no newer one")
		require.Equal(t, "paid 3 fragile 2", testkit.Scan[string](t, db, "select concat_ws(' ', status, status_version, note, note_version) from order_view"))
	})
}

func TestVersionsAtTheSameTimeEndAsTheNewest(t *testing.T) {
	t.Parallel()
	testkit.AsInReadme(t)
	drivers(t, func(t *testing.T, db *sql.DB) {
		testkit.Exec(t, db, createView)
		for round := range int64(20) {
			var both errgroup.Group
			for _, version := range []int64{2*round + 1, 2*round + 2} {
				both.Go(func() error {
					return commit(db, func(ctx context.Context, tx *sql.Tx) error {
						_, err := status.Apply(ctx, tx, key, version, func(ctx context.Context, tx *sql.Tx) error {
							_, err := tx.ExecContext(ctx, "update order_view set status = $1::bigint::text", version)
							return err
						})
						return err
					})
				})
			}
			require.NoError(t, both.Wait())
			require.Equal(t, 2*round+2, testkit.Scan[int64](t, db, "select status::bigint from order_view"))
		}
	})
}

func TestAnUpdateThatFailsLeavesTheVersionAsItWas(t *testing.T) {
	t.Parallel()
	drivers(t, func(t *testing.T, db *sql.DB) {
		testkit.Exec(t, db, createView)
		failed := errors.New("failed")
		err := commit(db, func(ctx context.Context, tx *sql.Tx) error {
			_, err := status.Apply(ctx, tx, key, 1, func(context.Context, *sql.Tx) error { return failed })
			return err
		})
		require.ErrorIs(t, err, failed)
		require.Zero(t, testkit.Scan[int](t, db, "select count(*) from order_view"))
	})
}

func TestIdentifiersThatAreNoneNeverReachSQL(t *testing.T) {
	for _, bad := range []handlers.Projection{
		{},
		{Table: `orders"; drop table x; --`, Key: []string{"id"}, Version: "v"},
		{Table: "orders", Key: []string{"id)"}, Version: "v"},
		{Table: "orders", Key: []string{"id"}, Version: "Version"},
		{Table: "orders", Key: []string{"id"}, Version: "id"},
		{Schema: "a.b", Table: "orders", Key: []string{"id"}, Version: "v"},
	} {
		require.Error(t, bad.Validate())
		_, err := bad.Apply(context.Background(), nil, []any{1}, 1, nil)
		require.True(t, inbox.IsInfrastructure(err), "the program is to blame, not the event")
	}
	_, err := status.Apply(context.Background(), nil, []any{"acme"}, 1, nil)
	require.ErrorContains(t, err, "1 values for the 2 columns")
	_, err = status.Apply(context.Background(), nil, key, 0, nil)
	require.ErrorIs(t, err, event.ErrInvalid)
	require.True(t, event.IsPermanent(err))
}
