package tables_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/offsets"
	"github.com/millrace-go/millrace/internal/offsets/tables"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestPurgedRecordsAreNotReadAgainAfterAMoveToAnotherCluster(t *testing.T) {
	db := testkit.Migrated(t)
	testkit.Exec(t, db, `insert into millrace.inbox_offset (consumer, topic, kafka_partition, topic_id, next_offset) values ('books', 'orders', 0, 'old', 900);
		insert into millrace.inbox_purged values ('books', 'orders', 'old', 0, 700)`)
	state, err := tables.New(db, "millrace").Load(t.Context(), offsets.Topic{Consumer: "books", Name: "orders", ID: "new"})
	require.NoError(t, err)
	require.EqualValues(t, 700, state.Resume(0, offsets.Commit{At: 900, Database: state.Database, Stored: 900}))
	require.EqualValues(t, offsets.None, state.Resume(0, offsets.Commit{At: offsets.None}), "a recreated topic has no commit")
}
