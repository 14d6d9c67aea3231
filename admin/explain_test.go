package admin_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/admin"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestExplainRefusesOtherFindingsOfTheSameRunAndNumber(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	testkit.Exec(t, db, `with run as (
		insert into millrace.ledger_run (id, state, snapshot, lsn, anchor, watermark, plan, report, balanced, anomalies)
		values (gen_random_uuid(), 'done', pg_current_snapshot(), '0/0', millrace.anchor(), clock_timestamp(), '{}', '{}', false, 1) returning id)
		insert into millrace.ledger_finding (run_id, kind, subject) select id, 'no_intent', 'seen' from run`)
	client, err := admin.New(db, admin.Config{}, nil)
	require.NoError(t, err)
	change, by := client.ExplainAll("no_intent", ""), inbox.By{Actor: "ann", Reason: "a test"}
	preview, err := change.Preview(t.Context())
	require.NoError(t, err)

	testkit.Exec(t, db, "update millrace.ledger_finding set subject = 'unseen'")
	_, err = change.Apply(t.Context(), preview.Confirm, by)
	require.ErrorIs(t, err, admin.ErrChanged)
	require.Zero(t, testkit.Scan[int](t, db, "select count(*) from millrace.ledger_explanation"))

	testkit.Exec(t, db, "update millrace.ledger_finding set subject = 'seen'")
	explained, err := change.Apply(t.Context(), preview.Confirm, by)
	require.NoError(t, err)
	require.EqualValues(t, 1, explained)
}
