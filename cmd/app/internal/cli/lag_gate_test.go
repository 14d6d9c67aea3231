//go:build gate

package cli_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestLagShowsTheDatabasesConsumersBeforeOtherGroups(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	topic, own, foreign := testkit.Topic(t, 1), testkit.Group(t), testkit.Group(t)
	own, foreign = max(own, foreign), min(own, foreign) // by name, the foreign group comes first
	commitOffset(t, own, topic, 0, 0)
	commitOffset(t, foreign, topic, 0, 0)
	lag := func(args ...string) result {
		done := run(t, command(t, millrace, kafkaEnvironment(t), append([]string{"lag", "--topic", topic}, args...)...))
		require.Zero(t, done.code, done.stderr)
		return done
	}
	require.Regexp(t, "(?s)no group of this database.*other group.*"+own, lag("--database-url", dsn).stdout)

	bury(t, db, own, "e-1")
	first, last, _ := strings.Cut(lag("--database-url", dsn).stdout, "other group")
	require.Contains(t, first, own+" ")
	require.NotContains(t, first, foreign+" ")
	require.Contains(t, last, foreign+" ")
	require.NotContains(t, last, own+" ")

	var document lagDocument
	lag("--database-url", dsn, "--json").document(t, &document)
	require.Len(t, document.Groups, 2)
	require.Equal(t, foreign, document.Groups[0].Group)
	require.NotContains(t, lag().stdout, "other group", "only a database tells which groups are its own")
	require.NotContains(t, lag("--database-url", testkit.DSN(t)).stdout, "other group", "this database has no tables")
}
