//go:build gate

package admin_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/admin/peers"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/outbox"
)

func TestPeersThatHangHideNoOther(t *testing.T) {
	t.Parallel()
	shop, billing, locked := newService(t, "shop"), newService(t, "billing"), newService(t, "locked")
	shop.write(t, "order", "")
	billing.receive(t, "order", "done")
	billing.write(t, "invoice", "order")
	proxy, through := testkit.NewProxy(t, locked.dsn)
	silent := service{Name: "silent", DB: testkit.Open(t, "postgres", through), Schema: "millrace"}
	proxy.Silence()
	tx, err := locked.owner.Begin()
	require.NoError(t, err)
	defer func() { require.NoError(t, tx.Rollback()) }()
	testkit.Exec(t, tx, "lock millrace.inbox")

	survey := shop.survey(t, 3*time.Second, silent, locked, billing)
	require.Equal(t, []string{"1 order: written sent billing/received billing/done", "2 invoice: billing/written billing/sent"},
		told(shop.trace(t, survey, "order")))
	for _, s := range survey.Statuses()[:2] {
		require.Equal(t, []string{peers.Unknown, "it did not answer in time"}, []string{s.State, s.Detail}, s.Name)
	}
}

func TestAPeerOfThePreviousReleaseIsReadAndAnOlderOneRefused(t *testing.T) {
	t.Parallel()
	shop, billing := newService(t, "shop"), newService(t, "billing")
	shop.write(t, "order", "")
	billing.receive(t, "order", "dead")
	billing.write(t, "invoice", "order")
	billing.receive(t, "other", "done")
	for _, format := range []int{54, 53, 13} {
		for testkit.Scan[int](t, billing.owner, "select max(version_id) from millrace.schema_version") > format {
			require.NoError(t, migrations.Down(t.Context(), billing.owner, migrations.Config{}))
		}
		role := testkit.Role(t, billing.dsn)
		err := outbox.IndependentTx(t.Context(), billing.owner, func(ctx context.Context, tx *sql.Tx) error {
			return migrations.ApplyGrants(ctx, tx, migrations.Config{}, migrations.Roles{migrations.Peer: {role}})
		})
		if format < postgres.OldestFormat {
			require.ErrorIs(t, err, postgres.ErrOldPeer)
		} else {
			require.NoError(t, err)
			billing.DB = testkit.Open(t, "postgres", testkit.Login(t, billing.dsn, role, testkit.RolePassword))
		}
		survey := shop.survey(t, time.Minute, billing)
		way := told(shop.trace(t, survey, "order"))
		inboxes, err := survey.Inboxes(t.Context())
		require.NoError(t, err)
		require.Equal(t, format, inboxes[0].Format)
		if format < postgres.OldestFormat {
			require.Equal(t, postgres.ErrOldPeer.Error(), inboxes[0].Detail)
			continue
		}
		require.Equal(t, []string{"1 order: written sent billing/received billing/dead"}, way[:1], inboxes[0].Status)
		require.EqualValues(t, 1, inboxes[0].Dead, inboxes[0].Status)
		require.Equal(t, "no such customer", inboxes[0].Groups[0].LastError)
		require.Equal(t, "1 invoice: billing/written billing/sent", told(shop.trace(t, survey, "invoice"))[0])
	}
}
