//go:build gate

package cli_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestLagAndDoctorWarnOfOffsetsThatDoNotDescribeTheDatabase(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	topic, group := testkit.Topic(t, 1), testkit.Group(t)
	testkit.Exec(t, db, "insert into millrace.inbox_offset values ($1, $2, 0, '00', 3)", group, topic)
	own := testkit.Scan[string](t, db, "select id from millrace.inbox_identity")
	for metadata, warning := range map[string]string{
		"millrace database " + own + " at 9 stored 9 began 0":   "the database has reached only 3",
		"millrace database " + own + " at 9 stored 3 began 0":   "",
		"millrace database " + own + " at 59 stored 59 began 0": "a mirror or a tool has made of offset 59",
		"millrace database other at 9 stored 9 began 0":         "for another database",
	} {
		var commit kadm.Offsets
		commit.Add(kadm.Offset{Topic: topic, At: 9, LeaderEpoch: -1, Metadata: metadata})
		require.NoError(t, testkit.Admin(t).CommitAllOffsets(t.Context(), group, commit))
		lag := run(t, command(t, millrace, kafkaEnvironment(t), "lag", "--topic", topic, "--database-url", dsn))
		require.Zero(t, lag.code, lag.stderr)
		require.Contains(t, lag.stderr, warning)
		doctor := run(t, command(t, millrace, kafkaEnvironment(t), "doctor", "--json", "--database-url", dsn))
		require.Contains(t, doctor.stdout, warning)
		require.Equal(t, warning != "", strings.Contains(lag.stderr, "has committed offset"), lag.stderr)
		require.Equal(t, warning != "", strings.Contains(doctor.stdout, "has committed offset"), doctor.stdout)
	}
}

func TestConsumeSaysWhenItCouldNotReadAsManyAsAsked(t *testing.T) {
	t.Parallel()
	topic := testkit.Topic(t, 2)
	testkit.Produce(t, &kgo.Record{Topic: topic, Value: []byte("1")})
	var few result
	for timeout := time.Second; few.stdout == "" && timeout < time.Minute; timeout *= 2 { // a busy broker may take long for the first record
		few = run(t, command(t, millrace, kafkaEnvironment(t), "consume", "--topic", topic, "--max", "2", "--timeout", timeout.String()))
		require.Equal(t, 4, few.code, few.stderr)
	}
	require.Equal(t, 1, strings.Count(few.stdout, "\n"))
	all := run(t, command(t, millrace, kafkaEnvironment(t), "consume", "--topic", topic, "--timeout", "300ms"))
	require.Zero(t, all.code, all.stderr)
	none := run(t, command(t, millrace, kafkaEnvironment(t), "consume", "--topic", topic, "--from", "newest", "--timeout", "300ms"))
	require.Zero(t, none.code, none.stderr)
	require.Empty(t, none.stdout)
	absent := run(t, command(t, millrace, kafkaEnvironment(t), "consume", "--topic", topic+"-absent"))
	require.Equal(t, 5, absent.code, absent.stderr)
}
